"""Turns a survey into the lines of `tautolog.toml`.

What the survey has seen becomes an option. What only the user knows becomes a question with an example, which has no effect until the
user takes it. No proposal replaces an option that the user has set, apart from adding to a list of topics or to a table.

The user may accept any of the examples together. So no two have the same key, and an alternative to an example is only described.
"""

from __future__ import annotations

import math
import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from tautolog.common.text import count, escaped
from tautolog.local.programs.addresses import DEFAULT_PORTS
from tautolog.local.programs.faults import LOOPBACK, read_dependencies
from tautolog.testing.application import servers
from tautolog.testing.application.equality.lines import lines_of
from tautolog.testing.application.passwords import shortened
from tautolog.testing.application.setup.diagnosis import MECHANISMS
from tautolog.testing.application.setup.findings import id_field, keeps_state, varying
from tautolog.testing.application.setup.sampling import COMMAND, FILE, TOPIC, Output
from tautolog.testing.application.setup.survey import Survey
from tautolog.testing.application.shell import REGISTRY

MOST_OUTPUTS: Final = 6
_FOR_FAILURES: Final = re.compile(r"(?i)dlq|dlt|dead|fail|error|invalid|poison")
_COMPARING: Final = frozenset({"compare", "ignore", "last-value"})


class Proposal(NamedTuple):
    """Options with their explanation. Those of a question are examples; `needed` names it if the test cannot run without an answer."""

    text: str
    options: Mapping[str, Any]
    is_question: bool = False
    needed: str = ""


def _question(text: str, options: Mapping[str, Any], needed: str = "") -> Proposal:
    return Proposal(text, options, is_question=True, needed=needed)


def proposals(survey: Survey, given: Mapping[str, Any]) -> list[Proposal]:
    """Return the proposals for a file that has the `given` options."""
    found = [*_port(survey, given), *_topics(survey, given), *_start(survey, given), *_login(survey, given)]
    if not survey.trouble:
        found += [*_input(survey, given), *_servers(survey, given), *_results(survey, given), *_rules(survey, given)]
    elif survey.ports and not survey.has_connected:
        found += _input(survey, given)
    return [proposal._replace(text=escaped(proposal.text)) for proposal in found]


def _port(survey: Survey, given: Mapping[str, Any]) -> Iterator[Proposal]:
    if "port" in given:
        return
    if survey.service.port is not None:
        yield Proposal("The program expects Kafka at this port of localhost.", {"port": survey.service.port})
    elif survey.trouble and not survey.has_connected:
        port = servers.fixed_port_for(9092)
        text = f"If the program has Kafka's address in a config file, write 127.0.0.1:{port} there, and give the broker that port."
        yield _question(text, {"port": port})


def _topics(survey: Survey, given: Mapping[str, Any]) -> Iterator[Proposal]:
    topics = list(survey.sample.topics)
    if not topics or "topic" in given or survey.trouble:
        return
    others = "".join(
        f" It also reads {topic}, {survey.not_input.get(topic, 'which seems to be internal')}."
        for topic in survey.reads
        if topic not in topics
    )
    if len(topics) == 1:
        yield Proposal(f"The program reads this topic.{others}", {"topic": topics[0]})
    elif survey.runs:
        text = "The program reads these topics. Each gets the sample, so move those that are not its input to `create`."
        yield Proposal(text + others, {"topic": topics})
    else:
        text = "Which of these topics are its input? If you leave this open, --init tries the sample on each of them."
        yield _question(text + others, {"topic": topics})


def _start(survey: Survey, given: Mapping[str, Any]) -> Iterator[Proposal]:
    service, sample = survey.service, survey.sample
    is_input = bool(sample.topics) and not survey.ports and len(sample.topics) == 1 and not survey.trouble
    if missing := [topic for topic in survey.missing if not (is_input and topic in sample.topics)]:
        text = "" if "create" in given else "The program needs these topics, and does not create them."
        yield Proposal(text, {"create": [*given.get("create", ()), *missing]})
    of_input = max((number for topic, number in survey.own_partitions.items() if topic in sample.topics), default=0)
    numbers = set(survey.own_partitions.values()) - {service.partitions}
    if fixed := survey.fixed_partitions:
        text = (
            f"The program reads only {count(fixed, 'partition')} of a topic, and would miss the records in any other."
        )
        if "partitions" in given:
            yield _question(f"{text} Change your line `partitions`.", {}, f"partitions = {fixed}")
        else:
            yield Proposal(text, {"partitions": fixed})
    elif "partitions" not in given and of_input > service.partitions:  # fewer could hide a bug between partitions
        yield Proposal(f"The program creates its input with {of_input} partitions.", {"partitions": of_input})
    elif "partitions" not in given and numbers and survey.trouble:
        text = f"The program creates topics with {count(max(numbers), 'partition')}. Must its input have as many?"
        yield _question(text, {"partitions": max(numbers)})
    if survey.start_s and "start-timeout" not in given and not survey.trouble:
        text = f"Its start has needed {survey.start_s:.1f} s."
        options = {"start-timeout": max(60, 10 * math.ceil(0.3 * survey.start_s))}
        yield Proposal(text, options)
    commit_s = max((run.commit_s for run in survey.runs), default=0)
    if commit_s > sample.timeout_s / 3 and "timeout" not in given:
        text = f"A commit has needed {commit_s:.0f} s. Each fault waits for one, so a short commit interval makes the test much quicker."
        yield Proposal(text, {"timeout": max(60, 10 * math.ceil(0.3 * commit_s))})


def _login(survey: Survey, given: Mapping[str, Any]) -> Iterator[Proposal]:
    if survey.mechanism in MECHANISMS and "login" not in given and survey.trouble:
        user = f" as {survey.user}" if survey.user else ""
        text = f"The program logs in{user} with {survey.mechanism}. Write its password, or $ and the name of a variable that has it."
        yield _question(text, {"login": f"{survey.user or 'USER'}:$KAFKA_PASSWORD"}, "the login")


def _input(survey: Survey, _given: Mapping[str, Any]) -> Iterator[Proposal]:
    if survey.sample.has_input:
        return
    if survey.reads:
        yield _question(
            "Write a record as the program expects it. {n} is its number, and {uuid} a UUID of that number: put one of them into its id. "
            "Write a key only if the program reads it; {n%6:int64} gives six different keys of the type Long.",
            {"value": '{"id": "{uuid}", "amount": {n}}', "key": "customer-{n%6}"},
            "a sample record" + " (or, for a web service, a load-command)" * bool(survey.ports),
        )
    if len(survey.sample.topics) > 1:
        yield _question(
            'To give each topic its own records, write load = "records.jsonl" instead of `value` and `key`. That file has lines such as '
            '{"topic": "orders", "value": {"id": {n}}}.',
            {},
        )
    if survey.ports:
        url = f"http://127.0.0.1:{survey.ports[0]}/orders"
        request = (
            f'curl -fsS -o /dev/null -H "Content-Type: application/json" -d \'{{"id": {{n}}}}\' {url} && echo {{n}}'
        )
        ports = " and ".join(map(str, survey.ports))
        text = f"The program listens at port {ports}. Write a line that sends request {{n}}, and prints something if it is accepted."
        if survey.reads:
            yield _question(
                f"{text} Set it as `load-command` instead of `topic`, `value` and `key`. For example: {request}", {}
            )
        else:
            yield _question(text, {"load-command": request}, "" if survey.trouble else "a sample request")


def dependencies_for(survey: Survey, addresses: Sequence[str]) -> list[servers.UsedServer]:
    """Return how these servers become dependencies of the program."""
    service = survey.service
    return servers.as_dependencies(
        addresses, service.commands, {**os.environ, **service.env}, read_dependencies(service.dependencies)
    )


def _candidates(survey: Survey) -> list[str]:
    """Return the servers that the program's settings name, unless the survey would have seen any use of them."""
    if survey.is_traced and survey.has_results:
        return []
    service = survey.service
    routes = read_dependencies(service.dependencies)
    own = {service.port, *survey.ports, *(route.proxy_port for route in routes.values())}
    found = servers.in_settings(service.commands, service.env, os.environ, own)
    return servers.undeclared(found, routes, service.env.get(REGISTRY))


def _servers(survey: Survey, given: Mapping[str, Any]) -> Iterator[Proposal]:
    """A server becomes a dependency without a question if it is local, is in use, and the test can redirect the program."""
    found: dict[str, str] = {}
    used = dependencies_for(survey, survey.servers)
    for server in dependencies_for(survey, [*survey.servers, *_candidates(survey)]):
        host, port = servers.split(server.address)
        doubts = [
            *["Accept this line only if the program uses that server to process a record."] * (server not in used),
            *["That is another machine. The test changes its data, so it must be a server for tests."]
            * bool(port and host not in LOOPBACK),
            *[f"To inject faults there, {'accept this line, and ' * bool(port)}{server.edit}."] * bool(server.edit),
        ]
        if doubts:
            start = "The program connects to" if server in used else "The program's settings name"
            yield _question(
                " ".join([f"{start} {server.address}.", *doubts]),
                {"dependency": {server.name: server.route}} if port else {},
            )
        else:
            found[server.name] = server.route
    if found:
        text = "The program connects to these servers. It gets the addresses of proxies, which inject faults there too."
        yield Proposal(text, {"dependency": {**given.get("dependency", {}), **found}})


def _examples(survey: Survey) -> tuple[str, str]:
    """Return a line that prints results, and one that deletes them. They are for Redis if the program uses no other server."""
    declared = read_dependencies(survey.service.dependencies)
    used = [(name, route.host, route.port) for name, route in declared.items()]
    used += [(server.name, *servers.split(server.address)) for server in dependencies_for(survey, survey.servers)]
    if used and all(port and ("redis" in name.lower() or port == DEFAULT_PORTS["redis"]) for name, _, port in used):
        client = f"redis-cli -h {shlex.quote(used[0][1])} -p {used[0][2]}"
        return f"{client} LRANGE orders 0 -1", f"{client} DEL orders"
    return (
        "psql -At -c 'SELECT id FROM orders ORDER BY serial' $DATABASE_URL",
        "psql -c 'DROP TABLE IF EXISTS orders' $DATABASE_URL",
    )


def _results(survey: Survey, given: Mapping[str, Any]) -> Iterator[Proposal]:
    outputs = survey.runs[0].outputs if survey.runs else []
    if chosen := [output for output in outputs if output.is_chosen]:
        options: dict[str, Any] = {}
        if any(output.results for output in chosen) and "id" not in given:
            text, options = _check(survey, chosen, may_use_ids=not given.keys() & _COMPARING)
            if options := {key: value for key, value in options.items() if key not in given}:
                yield Proposal(text, options)
        yield from _further_results(survey, {**given, **options})
        return
    if given.keys() & {TOPIC, FILE, COMMAND}:
        return
    logs = _offered(survey, given)
    for output in logs:
        text, options = (
            ("", {}) if "id" in given else _check(survey, [output], may_use_ids=not given.keys() & _COMPARING)
        )
        options = {output.option: output.name} | {key: value for key, value in options.items() if key not in given}
        if len(logs) > 1:  # together with another result, it is compared
            of_comparison = {} if "id" in given else _check(survey, [output], may_use_ids=False)[1]
            options |= {key: value for key, value in of_comparison.items() if key != "compare"}
            options = {"result": {str(logs.index(output) + 1): options}}
        yield _question(f"Is this a result? {described(output)} {text}", options, "the results")
    if not survey.runs:
        yield _question(
            "Where are its results? With a sample, --init offers the topics and files that it writes. For a database, write a line "
            "that prints the id of each result, in the order of processing.",
            {COMMAND: _examples(survey)[0]},
        )
    elif not logs or keeps_state(survey.runs[0], survey.service):
        files = [output.name for output in outputs if output.results is None][:3]
        places = ", ".join([*files, *survey.servers, *survey.service.dependencies]) or "a database"
        yield _question(
            f"If the results are in {places}, write a line that prints one in each line. The best is the id of each, in the order "
            "of processing. Then run --init again, which chooses the check for them.",
            {COMMAND: _examples(survey)[0]},
            "the results",
        )


def _further_results(survey: Survey, given: Mapping[str, Any]) -> Iterator[Proposal]:
    """Offer the topics that the program writes beside the chosen results, because a row without its event is a loss too."""
    taken = {*survey.sample.topics, *given.get("dead-letters", ())}
    topics = [
        output
        for output in survey.runs[0].outputs
        if output.option == TOPIC and not (output.is_chosen or output.name in taken or _is_for_failures(output))
    ]
    for output in topics[:MOST_OUTPUTS]:
        question = f"Is this a result too? {described(output)}"
        if "id" in given:
            yield _question(f"{question} If so, add it to `{TOPIC}`, remove `id`, and run --init again.", {})
        else:
            text, options = _check(survey, [output], may_use_ids=False)
            name = output.name.replace(".", "_")
            yield _question(f"{question} {text}", {"result": {name: {TOPIC: output.name} | options}})


def _offered(survey: Survey, given: Mapping[str, Any]) -> list[Output]:
    """Return the outputs among which the user can choose the results, with the internal topics last."""
    if not survey.runs or given.keys() & {TOPIC, FILE, COMMAND}:
        return []
    logs = [
        output
        for output in survey.runs[0].outputs
        if output.results and output.name not in given.get("dead-letters", ())
    ]
    logs.sort(key=lambda output: (output.name in survey.reads, output.option != TOPIC, _is_for_failures(output)))
    return logs[:MOST_OUTPUTS]


def after_restart(survey: Survey) -> str:
    """Say what a restart means for a program that never commits."""
    cause = "has committed no offset for the sample" if survey.has_group else "has no consumer group"
    effect = (
        "starts at the end of each partition after every restart, and loses the records that it has not yet processed"
        if survey.starts_at_end
        # Some clients ask for both ends, and these are equal while a partition is empty.
        else "either processes all records again after a restart, or skips those that it has not yet processed"
    )
    return f"It {cause}. Unless it stores its offsets itself, it {effect}."


def without_results(survey: Survey) -> str:
    """Name the possible reasons why the sample has had no result."""
    is_named = any(output.is_chosen for output in survey.runs[0].outputs)
    reasons = [
        "keep its results in another place" if is_named else "keep its results in a database (add `results-command`)",
        "write them later (raise `timeout`)",
        "fail after it has accepted a request" if survey.sample.load_command else "reject the sample",
    ]
    return f"The sample has had no result that the test can see. The program may {', or '.join(reasons)}."


def described(output: Output) -> str:
    """Say what the sample has added to a place."""
    kind = {TOPIC: "The topic ", FILE: "The file ", COMMAND: "The output of results-"}[output.option]
    if not output.results:
        return f"{kind}{output.name} has {'changed' if output.results is None else 'got nothing from the sample'}."
    number = count(len(output.results), "record" if output.option == TOPIC else "line")
    example = lines_of(output.name, output.results[:1])[0].text
    return f"{kind}{output.name} has got {number}, such as: {shortened(example + '.', 160)}"


def _is_for_failures(output: Output) -> bool:
    return bool(_FOR_FAILURES.search(output.name))


def _check(survey: Survey, outputs: Sequence[Output], *, may_use_ids: bool) -> tuple[str, dict[str, Any]]:
    """Return the options of the check that suits these results, and why."""
    if may_use_ids and (ids := id_field(survey.sample, survey.runs[0].sent, outputs)):
        order = (
            ""
            if ids.are_ordered
            else " They are not in the order of their keys even without faults, so allow reordering."
        )
        return f"Each record has one result with its id.{order}", {"id": ids.field} if ids.field else {}
    text, options = "The results with faults must equal those without faults.", dict[str, Any](compare=True)
    if len(survey.runs) > 1:
        ignore, last_values, others = varying(outputs, survey.runs[1])
        if ignore:
            text += " The ignored fields have differed between two equal runs. Remove each that should not differ."
            options["ignore"] = ignore
        if last_values:
            text += " Only the last value of each key was the same in two equal runs."
            options["last-value"] = last_values
        if others:
            text += f" But two equal runs have differed in {', '.join(others)}: does `reset` delete all state?"
    return text, options


def _rules(survey: Survey, given: Mapping[str, Any]) -> Iterator[Proposal]:
    outputs = survey.runs[0].outputs if survey.runs else []
    chosen = [output for output in outputs if output.is_chosen]
    ids = id_field(survey.sample, survey.runs[0].sent, chosen) if chosen and not given.keys() & _COMPARING else None
    wanted = {
        "duplicates": "Allow duplicates if a repeated result does no harm: a service that delivers at least once has them after a crash."
        * ("allow" not in given and not (survey.never_commits and survey.starts_at_end)),
        "reordering": "Allow reordering, because the results are not in the order of their keys even without faults."
        * bool(ids and not ids.are_ordered),
        "late-start": (
            "The program seems to have auto.offset.reset=latest, so it loses records if it fails before its first commit. "
            "Allow late-start to accept that, and to see its other bugs."
        )
        * (survey.starts_at_end and not survey.never_commits),
    }
    allowed = list(given.get("allow", ()))
    if wanted := {name: text for name, text in wanted.items() if text and name not in allowed}:
        text = " ".join(wanted.values()) + " Change your line `allow` for that." * bool(allowed)
        yield _question(text, {} if "allow" in given else {"allow": list(wanted)})
    if "reset" not in given:
        paths = [Path(output.name) for output in outputs if output.option == FILE]
        files = [str(path) for path in paths if not path.is_absolute()]
        has_state = bool(survey.runs) and (
            keeps_state(survey.runs[0], survey.service) or any(output.option == FILE for output in chosen)
        )
        example = f"rm -f {shlex.join(files[:4])}" if files else _examples(survey)[1]
        folders = dict.fromkeys(str(path.parent) for path in paths if path.is_absolute())
        yield _question(
            f"The program has also written in {', '.join(list(folders)[:3])}. "
            * bool(folders)
            + "In `reset`, write a line that deletes the results and all other state of the program outside of Kafka, also if there is none yet. "
            "It runs before the program starts. `compare` needs it for such state, and so does a program that stores its offsets.",
            {"reset": example} if files or has_state or not survey.runs else {},
            "the reset" * (has_state and bool(chosen) and ids is None and "id" not in given),
        )
    if survey.runs and not given.keys() & {"dead-letters", "dead-letters-command"}:
        names = [
            *survey.reads,
            *survey.missing,
            *survey.own_partitions,
            *(output.name for output in outputs if output.option == TOPIC),
        ]
        topics = [
            name for name in dict.fromkeys(names) if _FOR_FAILURES.search(name) and name not in survey.sample.topics
        ]
        results = {output.name for output in (*chosen, *_offered(survey, given))}
        free = [topic for topic in topics if topic not in results]
        yield _question(
            'In `dead-letters`, name the topics for the records that the program gives up after an error, or write "none" if it gives up none.',
            {"dead-letters": free or "none"} if free or not topics else {},
        )

"""Django's code before and after `atomic(message)`. The handlers run in a process with Django, and the tests check the outcome."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import textwrap
import threading
from functools import cache, partial
from logging.handlers import BufferingHandler
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

from support.django_process import django_process
from support.servers.pgbouncer import pgbouncer
from support.sizes import sweep
from support.workers import Environment, running, until
from tautolog.worker import Retry, TestClient, Worker
from tautolog.worker.handling import hangs
from tautolog.worker.worker import health_of

TABLES = """
CREATE TABLE jobs (name text PRIMARY KEY, state text, parent text REFERENCES jobs DEFERRABLE INITIALLY DEFERRED);
CREATE FUNCTION set_state(text) RETURNS void LANGUAGE sql AS $$ UPDATE jobs SET state = $1 WHERE name = 'job' $$;
CREATE FUNCTION log_in() RETURNS text LANGUAGE sql AS $$ SELECT set_config('app.member', 'ada', false) $$;
CREATE TABLE gifts (customer integer);
CREATE FUNCTION check_lock() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    ASSERT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND objid = NEW.customer), 'the lock is free'; RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON gifts INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION check_lock();
CREATE SCHEMA tenant; CREATE TABLE tenant.jobs (LIKE jobs); CREATE ROLE tenant_clerk;
CREATE ROLE limited_worker LOGIN PASSWORD 'test'; GRANT ALL ON SCHEMA {0} TO limited_worker; GRANT ALL ON jobs TO limited_worker;
ALTER DEFAULT PRIVILEGES IN SCHEMA {0} GRANT ALL ON TABLES TO limited_worker"""
BOOK = "INSERT INTO jobs VALUES ('booking', 'made')"


@pytest.fixture(scope="module")
def project(postgresql):
    schema = postgresql.schema()
    schema.ask(TABLES.format(schema.name))
    with TestClient(Worker("shop"), store=schema.url):  # the administrator creates the tables of the store
        pass
    with django_process(schema.url) as call:
        yield schema, call
    schema.ask("DROP SCHEMA tenant CASCADE; DROP OWNED BY limited_worker; DROP ROLE tenant_clerk, limited_worker")


@pytest.fixture
def handle(project):
    """Runs a handler for messages with these values, and returns the outcome."""
    schema, call = project
    schema.ask("DELETE FROM jobs; DELETE FROM tenant.jobs; INSERT INTO jobs VALUES ('job', 'new')")

    def handle(handler, *values, after="transaction", setting=None, user="postgres"):
        outcome = call(
            run_handler, f"{schema.url}&user={user}&password=test", handler.__name__, values or ["any"], after, setting
        )
        outcome.jobs = dict(schema.ask("SELECT name, state FROM jobs"))
        outcome.of_tenant = sorted(name for (name,) in schema.ask("SELECT name FROM tenant.jobs"))
        return outcome

    return handle


def sql(statement, *values, using="default"):
    from django.db import connections

    with connections[using].cursor() as cursor:
        cursor.execute(statement, values or None)
        return cursor.fetchone()[0] if cursor.description else cursor.rowcount


def context_of(message, after="transaction", send=None):
    from django.db import connection, transaction

    from tautolog.worker.django import atomic

    block = partial(atomic, message, after=after)
    return SimpleNamespace(
        block=block,
        message=message,
        send=send,
        attempt=message.attempt,
        value=message.value.decode(),
        connection=connection,
        transaction=transaction,
    )


def run_handler(url, name, values, after, setting):
    from django.conf import settings

    settings.TAUTOLOG_AFTER_ATOMIC = setting
    worker, seen, log = Worker("shop", guarantee="inbox"), [], BufferingHandler(1000)
    worker.on("jobs", retries=1, timeout=60)(
        lambda message: globals()[name](context_of(message, after, worker.send), seen)
    )
    with (
        mock.patch.object(logging.getLogger("tautolog.worker"), "handlers", [log]),
        TestClient(worker, store=url) as client,
    ):
        for value in values:
            client.send("jobs", value)
        locks = sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND classid = 0 AND objid = 77")
    settings.TAUTOLOG_AFTER_ATOMIC = None
    dead = "".join(letter.reason for letter in client.dead_letters)
    return SimpleNamespace(seen=seen, dead=dead, locks=locks, log="\n".join(line.getMessage() for line in log.buffer))


def claims(task, _seen):
    if sql("SELECT state FROM jobs WHERE name = 'job'") != "new":
        return
    change = "SELECT set_state(%s)" if task.value == "function" else "UPDATE jobs SET state = %s WHERE name = 'job'"
    sql(change, "running")
    try:
        with task.block():
            sql(BOOK)
            if task.attempt == 1 and task.value == "commit":
                sql("INSERT INTO jobs VALUES ('orphan', 'new', 'missing')")
        if task.attempt == 1 and task.value != "commit":
            if task.value == "broken connection":
                sql("SELECT pg_terminate_backend(pg_backend_pid())")
            raise Retry(after=1)
    finally:
        with task.block() if task.value == "second block" else contextlib.nullcontext():
            sql(change, "new")


@sweep(each=["how"])
@pytest.mark.parametrize("how", ["statement", "function", "commit", "broken connection", "second block"])
def test_job_whose_release_was_undone_is_a_dead_letter(handle, how):
    outcome = handle(claims, how)
    assert outcome.jobs == {"job": "running"}
    assert "the job would be lost" in outcome.dead


@pytest.mark.parametrize(
    "choice", [{"after": "autocommit", "setting": "transaction"}, {"after": None, "setting": "autocommit"}]
)
def test_autocommit_keeps_the_release_of_a_claim(handle, choice):
    outcome = handle(claims, **choice)
    assert (outcome.jobs, outcome.dead) == ({"job": "new", "booking": "made"}, "")


def run_sample(page, text, task, **names):
    """Run the Python block of the manual that contains this text, as the body of a handler."""
    from tautolog.worker.django import atomic

    blocks = (Path(__file__).parents[3] / "docs" / page).read_text(encoding="utf-8").split("```")
    (sample,) = (block.removeprefix("python") for block in blocks if block.startswith("python") and text in block)
    names |= {"atomic": atomic, "message": task.message, "connection": task.connection}
    exec(f"def handler():{textwrap.indent(sample, '    ')}handler()", names)


@cache
def job_model():
    from django.db import models

    class Job(models.Model):  # noqa: DJ008  # nothing prints it
        name = models.TextField(primary_key=True)
        state = models.TextField()

        class Meta:
            app_label = "guide"
            db_table = "jobs"

    return Job


def claims_as_in_the_guide(task, _seen):
    from tautolog.worker.django import atomic

    jobs = job_model().objects.filter(name="job")
    if not jobs.filter(state="new").update(state="running"):  # committed at once
        return
    try:
        with atomic(task.message):
            sql(BOOK)
        raise OSError("the mail server is down")
    finally:
        jobs.update(state="new")  # rolled back with the failed attempt


def test_claim_of_the_guide_gives_a_dead_letter_that_says_what_to_do_first(handle):
    outcome = handle(claims_as_in_the_guide, setting="transaction")
    assert outcome.jobs == {"job": "running"}
    assert "release its claim before a redrive" in outcome.dead


def chooses_the_tenant_of_the_manual(task, _seen):
    fee = SimpleNamespace(objects=SimpleNamespace(create=lambda **_: sql(BOOK)))
    run_sample("reference/postgresql.md", "SET search_path TO acme", task, Fee=fee)


def test_tenant_of_the_manual_gets_the_row(project, handle):
    schema, _ = project
    schema.ask("CREATE SCHEMA acme; CREATE TABLE acme.jobs (LIKE jobs)")
    try:
        assert handle(chooses_the_tenant_of_the_manual).jobs == {"job": "new"}
        assert schema.ask("SELECT name FROM acme.jobs") == [("booking",)]
    finally:
        schema.ask("DROP SCHEMA acme CASCADE")


def retry_in_another_worker(url, bootstrap):
    async def run_until(topic, handler, group):
        worker = Worker(group, guarantee="inbox", store=url, bootstrap=bootstrap)

        @worker.on(topic)
        def handle_and_stop(message):
            worker.stop()
            handler(message)

        await asyncio.wait_for(worker.run(), 60)

    async def scenario():
        for _ in range(2):
            await run_until("jobs", lambda message: claims(context_of(message), []), "restarted")
        await run_until("jobs.dead", letters.append, "reader")

    letters = []
    Worker("sender", bootstrap=bootstrap).send("jobs", "statement")
    asyncio.run(scenario())
    return str([letter.headers for letter in letters])


@pytest.mark.usefixtures("handle")
def test_next_owner_knows_of_the_undone_release(project, broker):
    schema, call = project
    assert "the job would be lost" in call(retry_in_another_worker, schema.url, broker.bootstrap)


def claim(message):
    return sql("INSERT INTO jobs VALUES (%s) ON CONFLICT DO NOTHING", f"claim {message.offset}")


def book_claimed(messages, *, fails):
    try:
        with context_of(messages[0]).block():
            for message in messages:
                sql("INSERT INTO jobs VALUES (%s, 'booked')", str(message.offset))
        if fails and messages[0].attempt == 1:
            raise OSError
    finally:
        sql("DELETE FROM jobs WHERE name = ANY(%s)", [f"claim {message.offset}" for message in messages])


def block_for_all(messages):
    if claimed := list(filter(claim, messages)):
        book_claimed(claimed, fails=True)


def block_for_each(messages):
    for message in messages:
        if message.value != b"irrelevant" and claim(message):
            book_claimed([message], fails=message.offset == 2)


def dead_letters_of_batch(url, name, retries, values):
    worker = Worker("shop", guarantee="inbox")
    worker.on("jobs", retries=retries, batch=10)(globals()[name])
    with TestClient(worker, store=url) as client:
        client.send_batch("jobs", values)
    assert all("the job would be lost" in letter.reason for letter in client.dead_letters)
    return [letter.value.decode() for letter in client.dead_letters]


@pytest.mark.usefixtures("handle")
@pytest.mark.parametrize("retries", [1, 2, 3])  # the attempt before the last one halves the batch
def test_block_for_a_whole_batch_loses_none_of_its_jobs(project, retries):
    schema, call = project
    assert call(dead_letters_of_batch, schema.url, "block_for_all", retries, "abc") == ["a", "b", "c"]


@pytest.mark.usefixtures("handle")
@pytest.mark.parametrize(("retries", "values"), [(1, "abc"), (3, [*"abc", "irrelevant"])])
def test_lost_job_spares_the_healthy_messages_of_its_batch(project, retries, values):
    schema, call = project
    assert call(dead_letters_of_batch, schema.url, "block_for_each", retries, values) == ["a"]
    assert schema.ask("SELECT name FROM jobs WHERE state = 'booked' ORDER BY name") == [("1",), ("2",)]


def is_cancelled_meanwhile(task, _seen):
    if task.attempt == 1:
        with task.block():
            pass
        try:
            int("as get_or_create does")
        except ValueError:
            sql(BOOK)
        raise OSError


def test_retry_may_skip_the_block_if_no_cleanup_was_undone(handle):
    outcome = handle(is_cancelled_meanwhile)
    assert (outcome.jobs, outcome.dead) == ({"job": "new"}, "")


def notes_attempts(task, _seen):
    sql(task.value)
    if task.attempt == 1:
        with task.block():
            sql(BOOK)
        sql("UPDATE jobs SET state = 'announced' WHERE name = 'job'")
        raise OSError


@pytest.mark.parametrize(
    ("note", "may_be_claim"),
    [
        ("DELETE FROM gifts", False),
        ("UPDATE jobs SET parent = name WHERE state = 'new'", False),
        ("UPDATE jobs SET parent = (SELECT 'job' WHERE true), state = 'running' WHERE state = 'new'", True),
        ("UPDATE jobs SET (parent, state) = (name, 'running') WHERE state = 'new'", True),
        ("DELETE FROM gifts; UPDATE jobs SET state = 'running'", True),
    ],
)
def test_retry_may_skip_the_block_unless_an_undone_write_changed_an_earlier_one(handle, note, may_be_claim):
    dead = handle(notes_attempts, note).dead
    assert "the job would be lost" in dead if may_be_claim else not dead


def fails_once(task, seen):
    seen.append(task.attempt)
    if task.attempt == 1:
        raise Retry


def test_question_for_an_undone_cleanup_does_not_wait_for_the_sole_connection_of_sqlite(project, tmp_path):
    _, call = project
    assert call(run_handler, f"sqlite:///{tmp_path}/store", "fails_once", ["any"], None, None).seen == [1, 2]


def mails(task, seen):
    with task.block():
        sql(BOOK)
    for customer in "abc":
        if (customer, task.attempt) == ("c", 1):
            raise Retry
        with task.transaction.atomic():
            if sql("INSERT INTO jobs VALUES (%s, 'mailed') ON CONFLICT DO NOTHING", customer):
                task.transaction.on_commit(lambda: seen.append(customer))  # noqa: B023  # plain Django calls it in this turn


def test_autocommit_gives_each_customer_one_mail(handle):
    assert handle(mails, after="autocommit").seen == ["a", "b", "c"]


def continues(task, _seen):
    with task.block():
        pass
    if task.value == "on_commit":
        task.transaction.on_commit(int)
    elif task.value == "copy":
        with task.connection.cursor().copy("COPY jobs FROM STDIN"):
            pass
    else:
        sql(task.value)


@pytest.mark.parametrize("step", ["copy", "/* note */ UPDATE jobs SET state = 'x'", "SELECT set_state('x')"])
def test_write_without_a_choice_is_refused_and_names_both_modes(handle, step):
    outcome = handle(continues, step, after=None)
    assert ('after="transaction"' in outcome.dead, 'after="autocommit"' in outcome.dead) == (True, True)
    assert outcome.jobs == {"job": "new"}
    assert handle(continues, step).log == handle(continues, step, after=None, setting="autocommit").log == ""


@pytest.mark.parametrize("step", ["SELECT count(*) FROM jobs", "on_commit"])
def test_read_and_callback_need_no_choice(handle, step):
    assert handle(continues, step, after=None).log == ""


def mails_and_catches_all(task, seen):
    with task.block():
        sql(BOOK)
    seen.append("mail")
    with contextlib.suppress(Exception):
        sql("UPDATE jobs SET state = 'mailed'")
    if task.value == "fails":
        raise OSError


@pytest.mark.parametrize("end", ["returns", "fails"])
def test_handler_that_catches_the_refusal_neither_finishes_nor_repeats_its_mail(handle, end):
    outcome = handle(mails_and_catches_all, end, after=None)
    assert (outcome.seen, outcome.jobs, "needs a choice" in outcome.dead) == (["mail"], {"job": "new"}, True)


def mixes(task, _seen):
    for after in ("transaction", "autocommit"):
        with task.block(after=after):
            pass


def test_wrong_choice_is_refused(handle):
    assert "after='commit': choose" in handle(continues, after="commit").dead
    assert "TAUTOLOG_AFTER_ATOMIC=True: choose" in handle(continues, after=None, setting=True).dead
    assert "the same after=" in handle(mixes).dead


def waits_for_the_block(task, _seen):
    with task.block():
        sql("SELECT 1 FROM jobs FOR UPDATE")
    if task.value == "commit":
        with task.transaction.atomic():
            sql("INSERT INTO jobs VALUES ('child', 'new', 'job')")
    elif task.value == "hidden process":  # as behind PgBouncer
        with mock.patch("psycopg.ConnectionInfo.backend_pid", -1):
            sql("UPDATE jobs SET state = %s", "late")
    else:
        sql("UPDATE jobs SET state = 'late'", using=task.value)


@pytest.mark.parametrize("how", ["default", "second", "commit", "hidden process"])
def test_wait_for_a_lock_of_the_block_fails_with_the_reason(handle, how):
    outcome = handle(waits_for_the_block, how, after="autocommit")
    assert "would wait for ever for a lock of atomic(message)" in outcome.dead
    assert outcome.jobs == {"job": "new"}


def waits_for_another_session(task, _seen):
    with task.block(), task.transaction.atomic():
        sql(BOOK)
    with task.transaction.atomic("second"), task.transaction.atomic():
        sql("UPDATE jobs SET state = 'held'", using="second")
        sql("SET LOCAL lock_timeout = 900; UPDATE jobs SET state = 'late'")


def test_wait_for_another_session_is_not_interrupted(handle):
    assert "due to lock timeout" in handle(waits_for_another_session, after="autocommit").dead


def locks(task, _seen):
    if task.value == "around":
        sql("SELECT pg_advisory_lock(77)")
    with task.block():
        if task.value != "around":
            sql("SELECT pg_advisory_lock(77)")
        if task.value == "fails":
            sql("SELECT 1 / 0")
    sql("SELECT pg_advisory_unlock(77)")


@pytest.mark.parametrize(("how", "after"), [("around", None), ("inside", "autocommit"), ("fails", None)])
def test_no_lock_outlives_its_attempt(handle, how, after):
    outcome = handle(locks, how, after=after)
    assert (outcome.locks, bool(outcome.dead)) == (0, how == "fails")


def gives_under_lock(task, seen):
    seen.append(sql("SELECT pg_try_advisory_lock(77)"))
    with task.block():
        sql("INSERT INTO gifts VALUES (77)")
    sql("SELECT pg_advisory_unlock(77)")


def test_lock_around_the_block_lasts_until_the_commit(handle):
    outcome = handle(gives_under_lock, "first", "second")
    assert (outcome.seen, outcome.dead, outcome.locks) == ([True, True], "", 0)


def sends_in_and_after_the_block(task, _seen):
    with task.block():
        task.send("events", "created", key="order", transaction=task.connection)
    with task.transaction.atomic():
        task.send("events", "paid", key=task.value, transaction=task.connection)


@pytest.mark.parametrize(
    ("after", "key", "is_refused"),
    [("autocommit", "order", True), ("autocommit", "other", False), ("transaction", "order", False)],
)
def test_record_that_would_overtake_one_of_its_key_is_refused(handle, after, key, is_refused):
    dead = handle(sends_in_and_after_the_block, key, after=after).dead
    assert "would overtake" in dead if is_refused else not dead


def changes_the_session(task, _seen):
    before, inside = task.value.split("|")
    if before:
        task.message.transaction.execute(before)
    if inside:
        with task.block():
            sql(inside)


def test_other_clients_of_a_pooler_keep_its_settings_and_get_none_of_a_handler(project, postgresql):
    schema, call = project
    names = "search_path", "role", "app.region", "app.unnamed", "app.tenant", "app.member", "work_mem"
    select = "SELECT " + ", ".join(f"coalesce(current_setting('{name}', true), '')" for name in names)
    setup = f"SET search_path = {schema.name}; SET ROLE limited_worker; SET app.region = north; SET app.unnamed = 1"
    with pgbouncer(postgresql, "postgres", f"pool_size=1 connect_query='{setup}'") as pooled:
        for statements in (
            "SELECT 1|",
            "SET ROLE tenant_clerk|",
            "|SELECT 1",
            "|SET search_path = tenant; SET app.region = south; SET work_mem = 77; SET app.tenant = a; SET ROLE tenant_clerk",
            "|SELECT log_in(); RESET app.region; RESET ROLE",
            "SET app.tenant = a|SELECT 1",
            "SET LOCAL app.tenant = a; SET LOCAL search_path = tenant|SET LOCAL app.tenant = b",
        ):
            assert call(run_handler, pooled.url, "changes_the_session", [statements], None, None).dead == ""
            assert pooled.ask(select) == [(schema.name, "limited_worker", "north", "1", "", "", "4MB")], statements


def computes_the_name_of_a_setting(task, seen):
    with task.block():
        seen.append(sql("SELECT concat(current_setting('app.' || 'shop', true))"))
        sql("SELECT set_config('app.' || 'shop', %s, false)", task.value)


def test_setting_that_no_statement_names_does_not_reach_the_next_message(handle):
    assert handle(computes_the_name_of_a_setting, "first", "second").seen == ["", ""]


def has_callbacks_for_two_tenants(task, seen):
    def insert(name):
        sql("INSERT INTO jobs VALUES (%s)", name)
        seen.append(getattr(task.connection, "tenant", None))

    schemas = {"usual": "DEFAULT", "other": "tenant"}
    for name in task.value.split()[:2]:
        sql(f"SET search_path = {schemas[name]}")
        if "backend" in task.value:
            task.connection.tenant = name
        with task.block():
            task.transaction.on_commit(partial(insert, name))


@sweep(each=["order"])
@pytest.mark.parametrize("after", ["transaction", "autocommit"])
@pytest.mark.parametrize("order", ["usual other", "other usual", "usual other backend"])
def test_callback_has_the_tenant_of_its_block_and_not_the_last_one_of_its_thread(handle, order, after):
    outcome = handle(has_callbacks_for_two_tenants, order, after=after)
    assert (outcome.of_tenant, sorted(outcome.jobs)) == (["other"], ["job", "usual"])
    assert outcome.seen == (["usual", "other"] if "backend" in order else [None, None])


def has_callback_with_a_statement(task, seen):
    seen.append(sql("SELECT concat(pg_backend_pid(), ' ', current_schema)"))
    with task.block():
        task.transaction.on_commit(lambda: seen.append(sql(task.value)))


def test_callback_keeps_the_connection_of_its_thread_unless_it_chooses_a_tenant(handle):
    select = "SELECT concat(pg_backend_pid(), ' ', current_schema)"
    assert len(set(handle(has_callback_with_a_statement, select, select).seen)) == 1
    assert "tenant" not in str(handle(has_callback_with_a_statement, "SET search_path = tenant", select).seen)


def of_tenant(task, _seen):
    if task.value == "before":
        sql("SET search_path = tenant, " + sql("SHOW search_path"))
    with task.block():
        if task.value == "inside":
            sql("SET search_path = tenant")
        sql("INSERT INTO jobs VALUES (%s)", f"{task.value} 1")
    if task.value != "inside":
        sql("INSERT INTO jobs VALUES (%s)", f"{task.value} 2")
        sql("RESET search_path")
        sql("INSERT INTO jobs VALUES (%s)", f"{task.value} 3")


@pytest.mark.parametrize("after", ["transaction", "autocommit"])
def test_tenant_holds_from_its_choice_to_its_reset_and_for_no_later_message(handle, after):
    outcome = handle(of_tenant, "before", "inside", "none", after=after)
    assert outcome.of_tenant == ["before 1", "before 2", "inside 1"]
    assert sorted(outcome.jobs) == ["before 3", "job", "none 1", "none 2", "none 3"]


def changes_tenant_between_blocks(task, _seen):
    from django.db.backends.signals import connection_created

    def set_default(**_):
        sql(f"SET search_path = {usual}")

    usual = sql("SHOW search_path")
    if task.value == "receiver":
        connection_created.connect(set_default)
    for name, following in (
        ("first", "SET search_path = tenant"),
        ("second", "RESET search_path"),
        ("third", "SELECT 1"),
    ):
        with task.block():
            sql("INSERT INTO jobs VALUES (%s)", name)
        sql(following)
    connection_created.disconnect(set_default)


@pytest.mark.parametrize("default_from", ["options", "receiver"])
def test_tenant_that_is_chosen_between_blocks_overrules_the_default_schema(handle, default_from):
    outcome = handle(changes_tenant_between_blocks, default_from)
    assert (outcome.of_tenant, sorted(outcome.jobs)) == (["second"], ["first", "job", "third"])


def leaves_tenant_as_django_tenants_does(task, seen):
    from django.db import connections

    kept = connections["default"]
    seen.append(getattr(kept, "tenant", "public"))
    kept.tenant = "acme"
    with task.block():
        seen.append(task.connection.tenant)
    kept.tenant = "public"
    with task.block():
        seen.append(task.connection.tenant)


@pytest.mark.parametrize("after", ["transaction", "autocommit"])
def test_tenant_of_a_backend_ends_with_the_context_around_the_block(handle, after):
    outcome = handle(leaves_tenant_as_django_tenants_does, "first", "second", after=after)
    assert outcome.seen == ["public", "acme", "public"] * 2


def keeps_tenant_of_the_block(task, seen):
    seen.append(sql("SELECT pg_backend_pid()"))
    with task.block():
        task.connection.schema_that_is_set = task.value


def test_own_connection_is_closed_only_if_its_backend_remembers_a_set_of_the_block(handle):
    first, second, third = handle(keeps_tenant_of_the_block, "acme", "acme", "acme").seen
    assert first != second == third


def has_backend_that_sets_each_tenant_once(task, _seen):
    """So does django-tenants with `TENANT_LIMIT_SET_CALLS`."""
    from django.db.backends.postgresql.base import DatabaseWrapper

    def cursor(database, usual=DatabaseWrapper.cursor):
        if schema := getattr(database, "next_schema", None):
            database.next_schema = None
            usual(database).execute(f"SET search_path = {schema}")
        return usual(database)

    with mock.patch.object(DatabaseWrapper, "cursor", cursor):
        for name, schema in (("first", "tenant"), ("second", sql("SHOW search_path")), ("third", "tenant")):
            task.connection.next_schema = schema
            with task.block():
                sql("INSERT INTO jobs VALUES (%s)", name)


@pytest.mark.parametrize("after", ["transaction", "autocommit"])
def test_block_gets_a_tenant_that_the_backend_has_not_set_yet(handle, after):
    outcome = handle(has_backend_that_sets_each_tenant_once, after=after)
    assert (outcome.of_tenant, sorted(outcome.jobs)) == (["first", "third"], ["job", "second"])


def changes_settings(task, seen):
    from django.db.backends.signals import connection_created

    def set_default(**_):
        sql("SET statement_timeout = '66s'")

    connection_created.connect(set_default)  # weakly, so it ends with this call
    sql("SET app.tenant = 'acme'; SET statement_timeout = '77s'; SELECT log_in()")
    sql("SELECT set_config(%s, %s, false)", "app.region", "north")
    sql(task.value)
    task.connection.schema_name = "as a backend for tenants keeps it"
    with task.block():
        names = "app.tenant", "statement_timeout", "app.member", "app.region", "role"
        seen += [sql("SELECT current_setting(%s)", name) for name in names]
        assert task.connection.schema_name


def test_block_has_the_settings_of_djangos_connection(handle):
    outcome = handle(changes_settings, "SET ROLE tenant_clerk")
    assert (outcome.seen, outcome.dead) == (["acme", "77s", "ada", "north", "tenant_clerk"], "")


def test_only_a_lost_setting_that_decides_on_rows_fails_the_attempt(handle):
    outcome = handle(of_tenant, "before", user="limited_worker")
    assert ("cannot keep the schema" in outcome.dead, outcome.jobs) == (True, {"job": "new"})
    assert "cannot keep the role" in handle(changes_settings, "SET ROLE tenant_clerk", user="limited_worker").log
    without_triggers = handle(changes_settings, "SET session_replication_role = replica", user="limited_worker")
    assert "cannot keep the session_replication_role" in without_triggers.dead
    outcome = handle(changes_settings, "SET log_statement = 'ddl'", user="limited_worker")
    assert (outcome.seen, outcome.dead) == (["acme", "77s", "ada", "north", "none"], "")
    assert "cannot keep the log_statement" in outcome.log


def health_while_on_commit_hangs(url, bootstrap):
    worker, released = Worker("hanging", guarantee="inbox", store=url, bootstrap=bootstrap), threading.Event()

    def webhook():
        with mock.patch.object(hangs, "HANG_SECONDS", 0):
            released.wait()

    @worker.on("hooks")
    def handler(message):
        task = context_of(message)
        with task.block():
            task.transaction.on_commit(webhook)

    async def scenario():
        await worker.send("hooks", 1)
        running, problem = asyncio.create_task(worker.run()), None
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(60):
                while "hanging" not in str(problem):
                    await asyncio.sleep(0.05)
                    problem = health_of(worker).vitals("worker").not_alive
        released.set()
        worker.stop()
        await running
        return problem

    return asyncio.run(scenario())


def test_function_of_on_commit_that_hangs_fails_the_health_probe(project, broker):
    schema, call = project
    assert "hanging: hooks-0 offset 0" in call(health_while_on_commit_hangs, schema.url, broker.bootstrap)


def send_on_commit_to_a_missing_topic(url, bootstrap):
    worker, returned = Worker("receipts", guarantee="inbox", store=url, bootstrap=bootstrap), threading.Event()

    @worker.on("paid")
    def handler(message):
        task = context_of(message)
        send = partial(worker.send, "no-receipts-yet", "receipt")
        with task.block():
            send()
            task.transaction.on_commit(send)
            task.transaction.on_commit(lambda: (send(), 1 / 0))
            task.transaction.on_commit(returned.set)

    async def scenario():
        await worker.send("paid", 1)
        async with running(worker):
            await until(returned.is_set)

    asyncio.run(scenario())


def test_record_of_on_commit_that_kafka_refuses_waits_in_the_outbox(project, serve):
    schema, call = project
    broker = serve(settings={"auto.create.topics.enable": "false", "group.initial.rebalance.delay.ms": "0"})
    env = Environment(broker.bootstrap)
    env.topic = "paid"
    asyncio.run(env.create())
    call(send_on_commit_to_a_missing_topic, schema.url, broker.bootstrap)
    headers = schema.ask("DELETE FROM tautolog_outbox WHERE topic = 'no-receipts-yet' RETURNING headers")
    assert len(set(headers)) == 3  # each has an id of its own


def send_from_a_task_that_on_commit_starts(url, bootstrap):
    worker, sending = Worker("tasks", guarantee="inbox", store=url, bootstrap=bootstrap), []

    async def send():
        await worker.send("notices", "paid")

    async def scenario():
        loop = asyncio.get_running_loop()

        @worker.on("bills")
        def handler(message):
            task = context_of(message)
            with task.block():
                task.transaction.on_commit(lambda: sending.append(asyncio.run_coroutine_threadsafe(send(), loop)))

        await worker.send("bills", 1)
        async with running(worker):
            await until(lambda: sending)
            await asyncio.wrap_future(sending[0])

    asyncio.run(scenario())
    return len(sending)


def test_task_that_on_commit_starts_in_the_workers_loop_can_send(project, broker):
    schema, call = project
    assert call(send_from_a_task_that_on_commit_starts, schema.url, broker.bootstrap) == 1

"""Bugs in the worker. The seeds of `support.unruly` find them without any fault of a host."""

from tautolog.worker.group import membership, opening
from tautolog.worker.handling import calls, ids, processing
from tautolog.worker.handling.dead_letters import ID_HEADER
from tautolog.worker.reading import reading

from . import Bug


def ids_are_shared_by_topics(patch):
    real = ids.key_of
    patch.setattr(ids, "key_of", lambda *parts: real(*parts[:-2], parts[-1]))


def missing_id_is_an_id(patch):
    patch.setattr(ids, "_as_text", str)


def forwarded_id_header_counts(patch):
    patch.setattr(ids, "id_in_header", lambda _, message: dict(message.headers).get(ID_HEADER, b"").decode())
    patch.setattr(ids, "key_of_copy", lambda partition, _, text: ids.key_of(partition.log.topic_id, text))


def batch_becomes_dead_letters_without_a_split(patch):
    real = processing.Processor._fail

    async def fail(self, job, messages, attempt, error):
        if job.partition.subscription.policy.next_run(attempt, error, 1, 0) is not None:
            return await real(self, job, messages, attempt, error)
        return [left for message in messages for left in await real(self, job, [message], attempt, error)]

    patch.setattr(processing.Processor, "_fail", fail)


def new_topic_is_read_at_the_old_position(patch):
    def node(self, source, now):
        if topic := self._cluster.topics.get(source.topic_partition.topic):
            source.uuid = topic.uuid
        return real(self, source, now)

    real = reading.Reader._node
    patch.setattr(reading.Reader, "_node", node)
    patch.setattr(membership.Membership, "_look_for_new_topics", lambda _: None)
    patch.setattr(opening, "_is_outdated", lambda *_: False)


def exit_is_no_failed_run(patch):
    async def call(*arguments):
        try:
            await calls.call(*arguments)
        except calls.Failed as failed:
            if isinstance(failed.error, SystemExit):
                raise membership.CutOff("the handler has ended the worker") from None
            raise

    patch.setattr(processing, "call", call)


def transactions_ignore_the_ids_of_redriven_messages(patch):
    async def all_copies(self, found, messages):
        return list(messages)

    patch.setattr(ids.Ids, "first_copies", all_copies)


def too_large_dead_letter_is_tried_for_ever(patch):
    patch.setattr("tautolog.worker.handling.dead_letters.may_be_refusal", lambda _: False)


BUGS = [
    Bug(forwarded_id_header_counts, "workers", 2, {"unprocessed"}),
    Bug(missing_id_is_an_id, "workers", 2, {"unprocessed"}),
    Bug(ids_are_shared_by_topics, "workers", 0, {"unprocessed"}),
    Bug(batch_becomes_dead_letters_without_a_split, "workers", 2, {"innocent dead letter"}),
    Bug(transactions_ignore_the_ids_of_redriven_messages, "workers", 1, {"effect-applied-twice"}),
    Bug(new_topic_is_read_at_the_old_position, "workers", 41, {"unprocessed"}),
    Bug(too_large_dead_letter_is_tried_for_ever, "workers", 0, {"unprocessed", "stuck"}, slow=True),
    Bug(exit_is_no_failed_run, "workers", 2, {"unprocessed", "stuck"}, slow=True),
]

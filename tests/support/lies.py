"""Changes the responses of a simulated broker on their way to the clients. The fixture `lie` installs such a change."""


def parts(message):
    for name in ("groups", "responses", "topics", "partitions", "partition_responses"):
        if getattr(message, name, None):
            return [part for inner in getattr(message, name) for part in parts(inner)]
    return (
        []
        if hasattr(message, "responses") or hasattr(message, "partitions") or hasattr(message, "topics")
        else [message]
    )


def sets(when=lambda *_: True, **fields):
    def change(part, request):
        for name, value in fields.items() if when(part, request) else ():
            setattr(part, name, value(getattr(part, name)) if callable(value) else value)

    return change

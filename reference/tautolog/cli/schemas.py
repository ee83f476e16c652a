"""The option `--schema-registry` of the commands that show records."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import click

if TYPE_CHECKING:
    from tautolog.client.cluster import Cluster
    from tautolog.client.schemas.decoder import Decoder

VARIABLE: Final = "TAUTOLOG_SCHEMA_REGISTRY"

registry_option = click.option(
    "--schema-registry",
    metavar="URL",
    envvar=VARIABLE,
    show_envvar=True,
    help="Decode Avro, Protobuf and JSON Schema with the schemas of this registry.",
)


def decoder_for(url: str | None, cluster: Cluster | None = None) -> Decoder | None:
    """Return the decoder for the value of the option. The client configs of `cluster` may have the login."""
    if not url:
        return None
    from tautolog.client.schemas.decoder import Decoder
    from tautolog.client.schemas.registry import Registry

    names = ("basic.auth.user.info", "schema.registry.basic.auth.user.info")
    logins = [] if cluster is None else [cluster.take(name) for name in names]
    return Decoder(Registry(url, next(filter(None, logins), None)))

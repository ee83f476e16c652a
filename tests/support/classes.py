"""Makes the classes that typed handlers take, from the types and the defaults of their fields."""

import dataclasses

import attrs
import pydantic


def as_model(name, hints, defaults):
    return pydantic.create_model(name, **{field: (kind, defaults.get(field, ...)) for field, kind in hints.items()})


def as_dataclass(name, hints, defaults):
    return dataclasses.dataclass(kw_only=True)(type(name, (), {"__annotations__": hints, **defaults}))


def as_attrs(name, hints, defaults):
    return attrs.define(kw_only=True)(type(name, (), {"__annotations__": hints, **defaults}))


FAMILIES = [as_model, as_dataclass, as_attrs]

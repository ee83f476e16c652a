"""A model arrives as it was sent, or `send` refuses it: conversions that would run twice, and invalid defaults."""

import base64
import datetime as dt
import enum
import json
import pathlib
import warnings
from collections import deque
from decimal import Decimal
from typing import Annotated, Any, Literal

import pydantic
import pytest
from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, PlainSerializer, RootModel

from support.classes import as_attrs, as_dataclass
from tautolog.worker import Message, TestClient, Worker
from tautolog.worker.encoding.encode import encode
from tautolog.worker.encoding.model_rules import rules_of
from tautolog.worker.values.validation import Validator

Euros = Annotated[Decimal, AfterValidator(lambda cents: cents / 100)]
Checked = Annotated[str, AfterValidator(str.strip)]


class Unset(enum.Enum):
    UNSET = "<UNSET>"


class Kind(enum.Enum):
    PAID = "paid"


class Charge(BaseModel):
    amount: Euros


class Review(BaseModel):
    note: str | None = None
    stars: int = None


class Frozen(BaseModel, frozen=True):
    number: int


def model(hint, default=..., **config):
    return pydantic.create_model("Row", __config__=ConfigDict(**config), field=(hint, default))


def read(value):
    return Validator(type(value), {}).from_json(encode(value))


def test_handler_never_gets_an_amount_that_was_converted_twice():
    worker, amounts = Worker("billing"), []
    in_cents = model(Annotated[Euros, PlainSerializer(lambda euros: int(euros * 100))])

    @worker.on("charges")
    def book(charge: Message[in_cents]):
        amounts.append(charge.data.field)

    with TestClient(worker) as client:
        with pytest.raises(
            TypeError, match=r"Charge\.amount would be read as another value.*field_serializer"
        ) as error:
            client.send("charges", Charge(amount=1999))
        client.send("charges", in_cents(field=1999))
    assert "19.99" not in str(error.value)
    assert amounts == [Decimal("19.99")]


@pytest.mark.parametrize(
    ("hint", "given", "config", "path"),
    [
        (bytes, b"hello", {"ser_json_bytes": "base64"}, "field"),
        (Annotated[list[int], AfterValidator(lambda items: items[::-1])], [1, 2], {}, "field.0"),
        (Annotated[bytes, BeforeValidator(base64.b64decode)], base64.b64encode(b"////"), {}, "field"),
        (dict[str, list[Charge]], {"open": [{"amount": 0}, {"amount": 5}]}, {}, "field.open.1.amount"),
        (dict[int, Charge], {7: {"amount": 5}}, {}, "field.7.amount"),
    ],
    ids=["setting", "order", "cannot be written again", "nested", "numbers as keys"],
)
def test_refusal_names_the_field(hint, given, config, path):
    with pytest.raises(TypeError, match=rf"^Row\.{path} would be read"):
        encode(model(hint, **config)(field=given))


@pytest.mark.skipif("ser_json_temporal" not in ConfigDict.__annotations__, reason="this pydantic lacks the setting")
def test_milliseconds_that_would_be_read_as_seconds_are_refused():
    with pytest.raises(TypeError, match=r"Row\.field would be read"):
        encode(model(dt.timedelta, ser_json_temporal="milliseconds")(field=90))


def test_each_way_to_convert_is_noticed():
    @pydantic.dataclasses.dataclass
    class AfterInit:
        amount: float

        def __post_init__(self):
            self.amount /= 100

    class PostInit(BaseModel):
        amount: float

        def model_post_init(self, _context):
            self.amount /= 100

    class OwnInit(BaseModel):
        amount: float

        def __init__(self, amount):
            super().__init__(amount=amount / 100)

    with warnings.catch_warnings(action="ignore"):

        class OldStyle(BaseModel):
            amount: float
            in_euros = pydantic.validator("amount")(lambda cents: cents / 100)

    for kind in (AfterInit, PostInit, OwnInit, OldStyle):
        with pytest.raises(TypeError, match=r"\.amount would be read"):
            encode(kind(amount=1999))


def containers(part):
    yield from ([1, part], (part,), deque([part]), {"a": {7: part}})
    yield as_dataclass("Outer", {"part": Any}, {})(part=part)
    yield as_attrs("Outer", {"_part": Any}, {})(part=part)
    yield model(list[type(part)] | int)(field=[part])
    yield model(as_dataclass("Inner", {"part": type(part)}, {}))(field={"part": part})
    yield RootModel[dict[str, type(part)]]({"a": part})


def test_both_rules_hold_within_other_values():
    for value in containers(Charge(amount=1999)):
        with pytest.raises(TypeError, match="amount would be read"):
            encode(value)
    for value in containers(Review()):
        assert b'{"note":null}' in encode(value)


@pytest.mark.parametrize(
    ("hint", "given"),
    [
        (Any, (dt.date(2026, 1, 1), Decimal(1))),
        (set[int], [0, 8, 16, 24, 32, 40, 64, 1024]),
        (frozenset[Frozen], [{"number": 8 * number} for number in range(20)]),
        (float, float("nan")),
        (pydantic.Base64Bytes, b"dGVh"),
        (pydantic.Json[list[int]], "[1]"),
        (Annotated[list[int], AfterValidator(sorted)], [2, 1]),
    ],
    ids=range(7),
)
def test_ordinary_value_beside_a_validator_is_sent(hint, given):
    class Row(BaseModel):
        field: hint
        name: Checked = Field(serialization_alias="Name")
        total: Decimal = 0
        _calls: list[int] = []

        @pydantic.computed_field
        @property
        def identity(self) -> int:
            return id(self)

    with warnings.catch_warnings(action="ignore"):  # of the 0 that is no Decimal
        assert list(json.loads(encode(Row(field=given, name=" Ada")))) == ["field", "Name", "total", "identity"]


def test_bytes_that_the_class_cannot_read_are_sent():
    value = model(Annotated[list[str], BeforeValidator(lambda text: text.split(","))])(field="a,b")
    assert encode(value) == b'{"field":["a","b"]}'


def test_model_without_conversions_is_not_read_back():
    class Plain(BaseModel):
        model_config = ConfigDict(use_enum_values=True)
        link: pydantic.HttpUrl
        path: pathlib.Path | None = None
        kind: Kind = Kind.PAID
        _cache: int = 0

    assert rules_of(Plain) is None


@pytest.mark.parametrize(
    ("hint", "default", "given"),
    [
        (int, None, 5),
        (Literal[Unset.UNSET] | str | None, Unset.UNSET, None),
        (Literal[Unset.UNSET] | Review | None, Unset.UNSET, Review(stars=1)),
        (str, object, "a"),
        (Annotated[list[int], Field(min_length=1)], [], [1]),
        (Annotated[str, AfterValidator(str.lower)], "EUR", "usd"),
    ],
    ids=range(6),
)
def test_invalid_default_is_left_out(hint, default, given):
    kind = model(hint, default)
    assert (encode(kind()), read(kind())) == (b"{}", kind())
    assert read(kind(field=given)) == kind(field=given)


@pytest.mark.parametrize(
    ("hint", "default", "written"),
    [
        (int | None, None, None),
        (float, 0, 0),
        (list[int], [], []),
        (Literal[Kind.PAID], Kind.PAID, "paid"),
        (Kind, Kind.PAID, "paid"),
        (float, float("inf"), "Infinity"),
        (Review, Review(), {"note": None}),
        (Annotated[int, PlainSerializer(lambda number: number or 0)], None, 0),
    ],
    ids=range(8),
)
def test_other_default_is_written(hint, default, written):
    assert json.loads(encode(model(hint, default)())) == {"field": written}


def test_default_that_was_changed_in_place_is_written():
    value = model(Annotated[list[int], Field(min_length=1)], [])()
    value.field.append(1)
    assert encode(value) == b'{"field":[1]}'


def test_invalid_default_is_left_out_at_each_level_of_a_recursive_model():
    class Comment(BaseModel):
        parent: "Comment" = Field(None, alias="inReplyTo")

    assert encode(Comment(inReplyTo=Comment())) == b'{"inReplyTo":{}}'


def test_key_that_means_all_keys_to_pydantic_drops_no_other_field():
    assert json.loads(encode({"__all__": Review(), "set": Review(stars=5)}))["set"]["stars"] == 5


def _by_note(reviews, write):
    return write(sorted(reviews, key=lambda review: review.note))


SortedReviews = Annotated[list[Review], pydantic.WrapSerializer(_by_note)]


@pytest.mark.parametrize(
    ("hint", "wrap"),
    [
        (SortedReviews, lambda reviews: reviews),
        (SortedReviews | None, lambda reviews: reviews),
        (dict[str, SortedReviews], lambda reviews: {"tea": reviews}),
        (RootModel[SortedReviews], lambda reviews: reviews),
    ],
)
def test_serializer_that_sorts_a_list_loses_no_field_of_another_item(hint, wrap):
    page = pydantic.create_model("Page", reviews=hint, best=Review)
    sent = page(reviews=wrap([Review(note="b"), Review(note="a", stars=5)]), best=Review())
    assert b'{"note":"a","stars":5}' in encode(sent)
    assert json.loads(encode(sent))["best"] == {"note": None}


def test_model_serializer_gets_all_fields():
    class Renamed(Review):
        @pydantic.model_serializer(mode="wrap")
        def rename(self, write):
            return {"rating": write(self)["stars"]}

    assert encode(Renamed()) == b'{"rating":null}'


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
@pytest.mark.parametrize(("hint", "assigned"), [(Decimal, 19.9), (dt.datetime, "2020-01-01T00:00:00+00:00")])
def test_assigned_value_that_only_gets_its_declared_type_is_sent(hint, assigned):
    model = pydantic.create_model("Model", name=Checked, field=(hint | None, None))
    assert json.loads(encode(model(name="tea").model_copy(update={"field": assigned})))["field"] == assigned


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
def test_assigned_value_that_a_validator_would_convert_is_refused():
    with pytest.raises(TypeError, match=r"Charge\.amount"):
        encode(Charge(amount=0).model_copy(update={"amount": 19.9}))


def test_cycle_is_an_error():
    value = []
    value.append(value)
    with pytest.raises((TypeError, ValueError), match="Circular"):
        encode(value)

"""A user's model of orders and payments, with the kinds of guards, updates and guarantees that a large log meets."""

from tautolog_spec.language import Liveness, Model, Sort, Step, action, exists, forall, relation, safety

Order, Payment, Worker = Sort("Order"), Sort("Payment"), Sort("Worker")
placed = relation("placed", Order, meaning="the order waits")
owns = relation("owns", Worker, Order, meaning="the worker has the order")
pays = relation("pays", Order, Payment, meaning="the payment is for the order")
charged = relation("charged", Payment, meaning="the shop has the money")
shipped = relation("shipped", Order, meaning="the order is on its way")
cancelled = relation("cancelled", Order, meaning="the customer has cancelled the order")


@action(Order)
def place(order):
    """A customer places an order."""
    return Step(requires=(~shipped(order), ~cancelled(order)), updates=(placed.insert(order),))


@action(Worker, Order, Payment)
def charge(worker, order, payment):
    """A worker takes the money."""
    updates = owns.insert(worker, order), pays.replace(order, payment), charged.insert(payment)
    return Step(requires=(placed(order), ~charged(payment)), updates=updates)


@action(Order, Payment)
def ship(order, payment):
    """The shop ships a paid order."""
    updates = shipped.insert(order), placed.remove(order), owns.remove(..., order)
    return Step(requires=(placed(order), pays(order, payment), charged(payment)), updates=updates)


@action(Order)
def cancel(order):
    """The customer cancels an order."""
    return Step(requires=(placed(order),), updates=(cancelled.insert(order), placed.remove(order)))


@action(Order, Payment)
def refund(order, payment):
    """The shop returns the money. The design forgets to ask whether the order is cancelled."""
    return Step(requires=(pays(order, payment), charged(payment)), updates=(charged.remove(payment),))


def is_paid(order):
    return exists(Payment, lambda payment: pays(order, payment) & charged(payment))


shipped_is_paid = safety(
    "shipped_is_paid", forall(Order, lambda o: shipped(o) >> is_paid(o)), meaning="No order is free.", source="test"
)
one_order_each = safety(
    "one_order_each",
    ~exists(Order, Order, Payment, lambda a, b, p: pays(a, p) & pays(b, p) & ~(a == b)),
    meaning="A payment is for one order.",
    source="test",
)
keeps_money = exists(Order, lambda order: cancelled(order) & is_paid(order))
money_returns = Liveness("money_returns", keeps_money, ~keeps_money, ("ship", "refund"), "Money is refunded.", "test")

ORDERS = Model(
    name="orders",
    title="Orders and payments",
    description="",
    relations=(placed, owns, pays, charged, shipped, cancelled),
    initial=(),
    actions=(place, charge, ship, cancel, refund),
    invariants=(shipped_is_paid, one_order_each),
    liveness=(money_returns,),
)


def step(name, number, **more):
    """The event of an action for the order and the payment with this number."""
    ids = {"worker": "pod-a", "order": f"order-{number}", "payment": f"payment-{number}"}
    return {"action": name, "values": {p.name: ids[p.name] for p in ORDERS.action(name).parameters}, **more}


def steps(names, number):
    return [step(name, number) for name in names.split()]

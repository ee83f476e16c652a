"""What the listeners make of a deletion that the controller does not see, or has not refused."""

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.metadata.publisher import Changes
from tautolog.net.security.policy import Security

JAAS = "listener.name.sasl_plaintext.plain.sasl.jaas.config"


def test_user_that_leaves_the_list_of_plain_is_deleted_and_one_with_a_new_password_is_not():
    config = BrokerConfig({"sasl.enabled.mechanisms": "PLAIN", JAAS: 'M required user_ann="a" user_bob="b";'})
    security = Security(config, ["SASL_PLAINTEXT"], None, print)
    config.change(for_all={}, for_this={JAAS: 'M required user_ann="new";'})
    security.refresh()
    policy = security.policies["SASL_PLAINTEXT"]
    assert [policy.revocation(user, "PLAIN", 0) for user in ("ann", "bob")] == [None, "the user is deleted"]


def test_listener_that_opens_with_the_last_deletion_warns():
    lines = []
    users = {"ann": {}}
    config = BrokerConfig({})
    security = Security(config, ["PLAINTEXT"], None, lambda _level, text: lines.append(text))
    security.attach(config, lambda: users)
    lines.clear()
    security.note_revocations(Changes(deleted_users=["bob"]))
    assert lines == []
    users.clear()
    security.note_revocations(Changes(deleted_users=["ann"]))
    assert lines == ["the last user is deleted, so the listener PLAINTEXT accepts anonymous clients"]

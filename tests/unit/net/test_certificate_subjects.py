"""ACLs for client certificates. Kafka's spellings are those of Java's `X500Principal.getName`."""

import pytest

from tautolog.core.metadata.acls import ALL_USERS, Acl, Acls, Filter, Operation, PatternType, Permission, ResourceType
from tautolog.net.security.names import distinguished_name

CN = "commonName", "a"
SUBJECTS = [
    ("1.2.840.113549.1.9.1=#1603634064,CN=a", [[CN], [("emailAddress", "c@d")]]),
    ("CN=a+UID=b+1.2.840.113549.1.9.1=#1603634064", [[CN, ("userId", "b"), ("emailAddress", "c@d")]]),
    ("CN=a,2.5.4.12=#0c085a6fc3ab2c204472,2.5.4.5=#13023132", [[("serialNumber", "12")], [("title", "Zoë, Dr")], [CN]]),
    ("2.5.4.13=#0c81c8" + "78" * 200, [[("description", "x" * 200)]]),
    ("2.5.4.4=#1e0200eb", [[("surname", "ë")]]),
    (r"CN=\ \ a\#b\ \ ", [[("commonName", "  a#b  ")]]),
]


def acl(principal, permission, host="*"):
    return Acl(ResourceType.TOPIC, "pay", PatternType.PREFIXED, principal, host, Operation.WRITE, permission)


def may_write(acls, subject, host="/10.0.0.1"):
    permitted = acls.permitted(f"User:{distinguished_name(subject)}", host, ResourceType.TOPIC, "payments")
    return bool(permitted >> Operation.WRITE & 1)


@pytest.mark.parametrize(("spelling", "subject"), SUBJECTS, ids=range(len(SUBJECTS)))
def test_denial_in_the_spelling_of_kafka_applies_to_its_client_only(spelling, subject):
    acls = Acls()
    acls.add(b"all", acl(ALL_USERS, Permission.ALLOW))
    acls.add(b"denial", acl(f"User:{spelling}", Permission.DENY, "10.0.0.1"))
    assert not may_write(acls, subject)
    assert not may_write(acls.copy(), subject)
    assert may_write(acls, subject, "/10.0.0.2")
    assert may_write(acls, [[CN], [("emailAddress", "other@d")]])
    assert not acls.select(Filter(principal=f"User:{distinguished_name(subject)}"))
    acls.remove(b"denial")
    assert may_write(acls, subject)


def test_stored_allowance_in_the_spelling_of_kafka_grants_no_new_permission():
    (spelling, subject), acls = SUBJECTS[0], Acls()
    acls.add(b"kafka", acl(f"User:{spelling}", Permission.ALLOW))
    assert not may_write(acls, subject)
    acls.add(b"ours", acl("User:emailAddress=c@d,CN=a", Permission.ALLOW))
    assert may_write(acls, subject)


def test_denial_applies_after_a_mapping_rule_has_changed_the_case():
    acls = Acls()
    acls.add(b"all", acl(ALL_USERS, Permission.ALLOW))
    acls.add(b"denial", acl("User:1.2.840.113549.1.9.1=#1603434064,cn=a", Permission.DENY))
    assert not may_write(acls, [[("cn", "a")], [("emailaddress", "c@d")]])

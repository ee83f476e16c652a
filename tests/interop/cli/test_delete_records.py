"""`tautolog topic delete-records` deletes only what was meant."""

from support.command import command


def test_only_the_named_records_are_deleted(broker):
    def run(line, code=0, stdin=b""):
        result = command(*line.split(), "--bootstrap", broker.bootstrap, stdin=stdin)
        assert result[0] == code, result
        return result[1]

    def kept():
        return [run(f"consume shortened --partition {index}").split() for index in range(2)]

    run("topic create shortened --partitions 2")
    run("produce shortened --partition 0", stdin=b"a\nb\nc\n")
    run("produce shortened --partition 1", stdin=b"x\ny\n")
    delete = "topic delete-records shortened --before"
    assert "give --partition" in run(f"{delete} 1", 64)
    assert "shortened:1 ends at offset 2" in run(f"{delete} 3 --partition 0 --partition 1", 64)
    assert "in the future" in run(f"{delete} 2999-01-01", 64)
    assert "shortened:0 would lose offsets 0 to 2" in run(f"{delete} latest --dry-run")
    assert run(f"{delete} 2h").count("nothing is deleted") == 2
    assert kept() == [["a", "b", "c"], ["x", "y"]]
    assert run(f"{delete} 1 --partition 0") == "shortened:0 begins at offset 1 now\n"
    assert kept() == [["b", "c"], ["x", "y"]]
    run(f"{delete} -1")
    assert kept() == [["c"], ["y"]]
    run("topic create only-compacted --config cleanup.policy=compact")
    run("produce only-compacted --key-separator :", stdin=b"k:v\n")
    assert "cleanup.policy is only compact" in run("topic delete-records only-compacted --before latest", 1)

"""A partial restore succeeds only if restic's errors account for every file that may be wrong."""

import json

import pytest

from fairlead_agent.volumes.lost_files import remove_lost_files

DAMAGE = "ciphertext verification failed"


@pytest.mark.parametrize(
    ("item", "message", "ending", "is_accepted"),
    [
        ("/data/nested/file", DAMAGE, "Fatal: There were 1 errors", True),
        ("/data/nested", DAMAGE, "Fatal: There were 1 errors", True),
        ("/data", DAMAGE, "Fatal: There were 1 errors", False),
        ("/data/nested/file", DAMAGE, "Fatal: There were 2 errors", False),
        ("/data/nested/file", DAMAGE, "context canceled", False),
        ("/data/nested/file", "no space left on device", "Fatal: There were 1 errors", False),
        ("/data/nested/file", "unexpected HTTP response (403)", "Fatal: There were 1 errors", False),
    ],
)
def test_only_a_complete_list_of_damage_is_accepted(tmp_path, item, message, ending, is_accepted):
    (nested := tmp_path / "copy/nested").mkdir(parents=True)
    (nested / "file").touch()
    (nested / "outside").symlink_to(tmp_path)
    entries = [
        {"message_type": "error", "item": item, "error": {"message": message}},
        {"message_type": "exit_error", "message": ending},
    ]
    (errors := tmp_path / "errors").write_text("\n".join(("a warning", *map(json.dumps, entries))))

    result = remove_lost_files(nested.parent, errors)

    assert (result.code == 0) == is_accepted
    assert ("nested/file" in result.lost_files) == is_accepted
    assert (nested / "file").exists() != is_accepted
    assert errors.exists()

"""``unmoor demo --only shutdown``."""

from tests.app.test_demo import SHOP, ending_of, play


def test_the_shutdown_chapters_play_alone() -> None:
    ending = ending_of(play("--only=shutdown", "-o", "json"))

    assert set(ending) == {"shutdowns", "held"}
    assert [check["held"] for check in ending["shutdowns"]["checks"]] == 5 * [True]


def test_they_take_no_folder() -> None:
    result = play("--only=shutdown", str(SHOP))

    assert result.exit_code == 2
    assert "leave out FOLDER" in result.output

"""The pytest fixtures. pytest finds this module through the wheel's entry point."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING

import pytest

from . import Node

if TYPE_CHECKING:
    from pluggy import Result

_LOG_LINES_MAX = 200


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "chronik(topics, config, apply): the options of the `chronik` fixture")


@pytest.fixture
def chronik(request: pytest.FixtureRequest) -> Iterator[Node]:
    """A new Chronik node for this test."""
    marker = request.node.get_closest_marker("chronik")
    with Node(*marker.args, **marker.kwargs) if marker else Node() as node:
        yield node


@pytest.fixture(scope="session")
def chronik_session() -> Iterator[Node]:
    """One Chronik node for all tests of this process. Each parallel worker has its own."""
    with Node() as node:
        yield node


def pytest_runtest_setup(item: pytest.Item) -> None:
    fixtures = getattr(item, "fixturenames", ())
    if item.get_closest_marker("chronik") and "chronik_session" in fixtures and "chronik" not in fixtures:
        message = (
            "the marker `chronik` has no effect on `chronik_session`, whose node all tests share. Use the fixture "
            "`chronik`, or define a session fixture of your own with `chronik_testing.Node(...)`"
        )
        item.warn(pytest.PytestWarning(message))


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Result[pytest.TestReport], None]:
    """Adds the log of each node that a failed test has used, also from the user's own fixtures."""
    report = (yield).get_result()
    for name, value in (getattr(item, "funcargs", None) or {}).items():
        if report.failed and isinstance(value, Node):
            report.sections.append((f"Captured log of {name}", "\n".join(value.log().splitlines()[-_LOG_LINES_MAX:])))

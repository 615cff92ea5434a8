"""With MEASURE_BRIEFLY=1 the scripts use small counts, so that `cargo xtask verify --full` can check that they work."""

import os

IS_BRIEF = os.environ.get("MEASURE_BRIEFLY") == "1"


def pick(full: int, brief: int) -> int:
    return brief if IS_BRIEF else full

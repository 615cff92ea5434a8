#!/usr/bin/env python3
"""Runs the client tests against a running broker.

    run.py --bootstrap HOST:PORT [--kafka-libs DIR] [--data-dir DIR] [--work DIR] [--only NAME]... [--jobs N]
           [--cluster | --single-node-only] [--short] [--tier gate|slow] [--record] [--secured JSON]
           [--registry URL --chronik PATH]
    run.py --list | --write-table

A test whose needs the broker does not advertise (ApiVersions) is skipped by name, so it turns itself
on when the broker can do it. Ends with one `test result:` line, in the form of `cargo test`.
"""
import argparse
import concurrent.futures
import multiprocessing
import os
import signal
import sys
import tempfile
import threading
import time
import traceback

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
sys.dont_write_bytecode = True

import harness  # noqa: E402
import suites  # noqa: E402


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bootstrap", help="the broker, HOST:PORT")
    parser.add_argument("--kafka-libs", help="the folder with Kafka's jars")
    parser.add_argument("--data-dir", help="the folder with the broker's partitions, if it is on this machine")
    parser.add_argument("--work", help="a folder for files of the tests")
    parser.add_argument("--only", action="append", default=[], help="tests whose name begins with this")
    parser.add_argument("--jobs", type=int, default=3)
    parser.add_argument("--cluster", action="store_true", help="there are three brokers, not one: choose the tests by that")
    parser.add_argument("--single-node-only", action="store_true", help="only the tests that cannot run on three brokers")
    parser.add_argument("--short", action="store_true", help="leave out the long tests")
    parser.add_argument("--tier", choices=["gate", "slow"], help="only the tests outside tests/slow-tests.txt, or in it")
    parser.add_argument("--record", action="store_true", help="write the expected text of transcripts")
    parser.add_argument("--secured", help="run the tests of TLS and SASL, with these listeners and credentials")
    parser.add_argument("--registry", help="the URL of the broker's schema registry")
    parser.add_argument("--chronik", help="the binary whose commands the tests of the registry run")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("--write-table", action="store_true", help="write the table of clients in docs/compatibility.md")
    args = parser.parse_args()
    if args.write_table:
        suites.compatibility.write_table()
        return 0
    slow = slow_tests()
    if unknown := sorted(slow - harness.TESTS.keys()):
        parser.error(f"tests/slow-tests.txt lists tests that do not exist: {', '.join(unknown)}")
    chosen = [test for test in harness.TESTS.values()
              if test.alone in (None, not args.cluster)
              and (args.list or test.secured == bool(args.secured))
              and (test.alone or not args.single_node_only)
              and not (test.long and args.short)
              and args.tier in (None, "slow" if test.name in slow else "gate")
              and (not args.only or any(test.name.startswith(name) for name in args.only))]
    if args.list:
        for test in chosen:
            print(test.name, "needs", " ".join(test.needs))
        return 0
    if not args.bootstrap or not chosen:
        parser.error("--bootstrap names the broker, --only at least one test")
    context = harness.Context(args.bootstrap, args.kafka_libs, args.work or tempfile.mkdtemp(), args.data_dir, args.record,
                              args.secured, args.registry, args.chronik)
    return run_all(context, chosen, args.jobs)


def slow_tests() -> set[str]:
    """The client tests of the slow tier; the names with `::` are end-to-end tests."""
    with open(os.path.join(sys.path[0], "..", "slow-tests.txt")) as file:
        return {line for line in file.read().splitlines() if line and not line.startswith("#") and "::" not in line}


def run_all(context, chosen, jobs):
    began = time.monotonic()
    offered = harness.advertised(context.bootstrap)
    runnable, skipped = [], 0
    for test in chosen:
        reason = harness.why_not(test, offered, context)
        if reason:
            skipped += 1
            print(f"skip {test.name}: {reason}", flush=True)
        else:
            runnable.append(test)
    failed = run_some(context, [test for test in runnable if not test.undisturbed], jobs)
    failed += run_some(context, [test for test in runnable if test.undisturbed], 1)
    for name, failure in failed:
        print(f"\n---- {name}\n{failure}")
    print(f"\ntest result: {'FAILED' if failed else 'ok'}. {len(runnable) - len(failed)} passed; {len(failed)} failed; "
          f"{skipped} ignored; 0 measured; 0 filtered out; finished in {time.monotonic() - began:.1f}s", flush=True)
    return 1 if failed else 0


def run_some(context, tests, jobs):
    """So many at a time; (name, why) of those that failed."""
    failed = []
    with concurrent.futures.ThreadPoolExecutor(jobs) as pool:
        futures = {pool.submit(run_one, context, test): test for test in tests}
        for future in concurrent.futures.as_completed(futures):
            seconds, failure = future.result()
            name = futures[future].name
            print(f"test {name} ... {'FAILED' if failure else 'ok'} ({seconds:.1f} s)", flush=True)
            if failure:
                failed.append((name, failure))
    return failed


def run_one(context, test):
    """One test in a process group of its own; (seconds, why it failed or None)."""
    began = time.monotonic()
    receiver, sender = multiprocessing.Pipe(duplex=False)
    child = multiprocessing.Process(target=child_main, args=(context, test.name, sender))
    child.start()
    sender.close()
    try:
        failure = receiver.recv() if receiver.poll(test.seconds_max) else f"not done after {test.seconds_max} s"
    except EOFError:
        child.join(5)
        failure = f"its process died with {child.exitcode}"
    # The verdict is in: whatever is left of the test's group, its programs included, goes.
    try:
        os.killpg(child.pid, signal.SIGKILL)
    except ProcessLookupError:
        pass
    child.join()
    return time.monotonic() - began, failure


def child_main(context, name, sender):
    # Not a session: Linux shares the CPU equally among sessions (autogroup), and the idle nodes of a test would use
    # up its share.
    os.setpgid(0, 0)
    threading.Thread(target=end_with_runner, daemon=True).start()
    try:
        harness.TESTS[name].run(context)
        sender.send(None)
    except BaseException as failure:
        sender.send(explain(failure))


def end_with_runner():
    """Kills the test and its programs when the runner is gone. The fork server, its parent, would stay."""
    multiprocessing.parent_process().join()
    os.killpg(0, signal.SIGKILL)


def explain(failure):
    """The failure, and the lines of ours that led to it."""
    here = os.path.dirname(os.path.abspath(__file__))
    frames = [f for f in traceback.extract_tb(failure.__traceback__) if f.filename.startswith(here)][1:]
    lines = [f"  {os.path.relpath(f.filename, here)}:{f.lineno} {f.line}" for f in frames]
    return "\n".join([*lines, f"{type(failure).__name__}: {failure}"])


if __name__ == "__main__":
    # Client libraries keep threads, which a fork would lose. So each test is forked from a server that has
    # only imported them, which also saves every test the time of the imports.
    os.environ["PYTHONPATH"] = sys.path[0]
    multiprocessing.set_start_method("forkserver")
    multiprocessing.set_forkserver_preload(["harness", "suites"])
    sys.exit(main())

"""Runs the selected scenarios concurrently, and reports in TAP's format. See ./run."""
import argparse
import importlib
import multiprocessing
import os
import pkgutil
import sys
import time
import traceback
from pathlib import Path

from harness.catalog import SCENARIOS
from harness.server import make_template
from harness.world import World


def parse_arguments():
    parser = argparse.ArgumentParser()
    parser.add_argument("--edition", nargs=2, action="append", metavar=("NAME", "BUILD"))
    parser.add_argument("--runner", nargs=2, action="append", metavar=("NAME", "COMMAND"),
                        default=[])
    parser.add_argument("--release", help="the version of the packages, if it is an older one")
    return parser.parse_args()


def select_scenarios(release):
    for module in pkgutil.iter_modules([str(Path(__file__).with_name("scenarios"))]):
        importlib.import_module(f"scenarios.{module.name}")
    words = os.environ.get("TESTS", "").split() or [""]
    for word in words:
        if not any(word in each.name for each in SCENARIOS):
            sys.exit(f'no scenario has "{word}" in its name')
    return [each for each in SCENARIOS
            if each.holds_in(release) and any(word in each.name for word in words)]


def run_case(case):
    """Returns a title, and the lines that explain a failure."""
    scenario, runner, command, edition = case
    started, explanation = time.monotonic(), []
    with World(runner, command, edition) as world:
        try:
            scenario.story(world)
            world.check_callbacks()
        except Exception as error:
            frames = [frame for frame in traceback.extract_tb(error.__traceback__)
                      if "/scenarios/" in frame.filename]
            explanation = [f"{Path(each.filename).name}:{each.lineno}: {each.line}"
                           for each in frames]
            explanation += [f"{type(error).__name__}: {error}", *world.describe()]
    return f"{scenario.name}, {runner}, {edition} ({time.monotonic() - started:.0f} s)", explanation


def main():
    arguments = parse_arguments()
    builds = dict(arguments.edition)
    cases = [(scenario, runner, command, edition)
             for scenario in select_scenarios(arguments.release)
             for runner, command in arguments.runner
             for edition in scenario.editions_for(runner, list(builds), os.environ.get("SCOPE"))]
    for edition, build in builds.items():
        make_template(edition, Path(build))

    # Scenarios mostly wait. Each gets a new process, which takes its hung threads with it.
    jobs = int(os.environ.get("JOBS") or 6 * len(os.sched_getaffinity(0)))
    failed = 0
    with multiprocessing.get_context("fork").Pool(jobs, maxtasksperchild=1) as pool:
        for number, (title, explanation) in enumerate(pool.imap_unordered(run_case, cases), 1):
            failed += bool(explanation)
            print("not ok" if explanation else "ok", number, "-", title)
            for line in "\n".join(explanation).splitlines():
                print("#  ", line[:500])
    print(f"{len(cases) - failed} passed, {failed} failed")
    sys.exit(1 if failed or not cases else 0)


main()

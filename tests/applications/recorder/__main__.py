"""Records the histories of one application, beside the directory of its driver."""

import argparse
import importlib
import sys
import traceback
from pathlib import Path

from .application import Application
from .recording import Recording
from .scenario import Load, Scenario


def record(app: Application, load: Load, stem: Path) -> list[str]:
    """Returns the scenarios that failed. One of them does not cost the others their hour of traffic."""
    scenarios = [found for found in vars(type(app)).values() if isinstance(found, Scenario) and found.load == load]
    recording = Recording(app)
    haste = app.speed**0.5
    jobs = {job: seconds / haste for job, seconds in app.jobs().items()}
    app.traffic.start(app.actions(), app.rates[load] * haste, jobs)

    failed = []
    minute = 0.0
    for scenario in sorted(scenarios, key=lambda scenario: scenario.minute):
        app.sleep((scenario.minute - minute) * 60)
        minute = scenario.minute

        print(f"minute {minute}: {scenario.play.__name__}", flush=True)
        try:
            recording.branch(scenario)
        except Exception:
            traceback.print_exc()
            failed.append(scenario.play.__name__)

    with app.traffic.held():
        app.traffic.running.clear()
    for outcome, count in sorted(app.traffic.outcomes.items()):
        print(f"{count:6} {outcome}")

    if app.speed == 1:
        recording.save(stem)
    return failed


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m recorder", description=__doc__)
    parser.add_argument("directory", type=Path, help="the directory of driver.py")
    parser.add_argument("--port", type=int, required=True, help="of a disposable replica set on 127.0.0.1")
    parser.add_argument("--load", choices=["light", "heavy"], default="light")
    parser.add_argument("--speed", type=float, default=1, help="rehearse with pauses this much shorter; saves nothing")
    options = parser.parse_args()

    directory = options.directory.resolve()
    if not (directory / "driver.py").is_file():
        parser.error(f"{directory} has no driver.py")
    sys.path.insert(0, str(directory))
    driver = importlib.import_module("driver").Driver
    if options.load not in driver.rates:
        parser.error(f"this driver has no histories with {options.load} traffic")

    name = directory.name if options.load == "light" else f"{directory.name}_heavy"
    app = driver(options.port, name, options.speed)
    with app.resources:
        if app.db.list_collection_names():
            sys.exit(f"the database {name} exists: drop it, or use a new server")
        if failed := record(app, options.load, directory.with_name(name)):
            sys.exit(f"not recorded: {', '.join(failed)}")


main()

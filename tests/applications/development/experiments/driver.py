"""Sacred's observer keeps a laboratory's training runs, their metrics, and their models in GridFS."""

import random
from datetime import UTC, datetime
from tempfile import NamedTemporaryFile

from gridfs import GridFS
from sacred.observers import MongoObserver

from recorder.application import Application, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traffic import Actions

PROJECTS = ["vision", "speech", "ranking"]
RUNNING = {"status": "RUNNING"}
COMPLETED = {"status": "COMPLETED"}


def description() -> Document:
    return {
        "ex_info": {"name": random.choice(PROJECTS), "base_dir": "/lab", "sources": []},
        "command": "train",
        "host_info": {"hostname": f"gpu{random.randrange(4)}"},
        "config": {
            "rate": random.choice([0.1, 0.01, 0.001]),
            "layers": random.randint(2, 9),
            "seed": random.randrange(9999),
        },
        "meta_info": {"comment": words(2)},
        "_id": None,
    }


class Driver(Application):
    title = "Sacred 0.8.7"
    rates = {"light": 0.25, "heavy": 10}
    # Only one process reports on a run.
    clients = 1

    def install(self) -> None:
        self.nodes = [self.connect().client for _ in range(4)]
        for _ in range(12):
            self.start()
        for _ in range(50):
            self.heartbeat()
            self.next_run()

    def actions(self) -> Actions:
        return {self.heartbeat: 90, self.next_run: 10}

    def observer(self, run: Document | None = None) -> MongoObserver:
        """An observer for a new run, or one that goes on with a stored run."""
        node = self.nodes[run["_id"] % len(self.nodes)] if run else random.choice(self.nodes)
        observer = MongoObserver(client=node, db_name=self.db.name)
        observer.run_entry = run
        return observer

    def start(self) -> None:
        self.observer().started_event(start_time=datetime.now(UTC), **description())

    def report(self, run: Document) -> None:
        observer = self.observer(run)
        now = datetime.now(UTC)
        epoch = run["captured_out"].count("\n")
        metrics = {
            name: {"steps": [epoch], "values": [random.randrange(64) / 64], "timestamps": [now]}
            for name in ("loss", "accuracy")
        }
        observer.log_metrics(metrics, run["info"])
        observer.heartbeat_event(run["info"], f"{run['captured_out']}epoch {epoch}\n", now, None)

    def heartbeat(self) -> None:
        self.report(self.one("runs", RUNNING))

    def complete(self, run: Document) -> None:
        observer = self.observer(run)
        with NamedTemporaryFile(buffering=0) as model:
            model.write(words(20).encode())
            observer.artifact_event("model", model.name, content_type="text/plain")
        observer.completed_event(datetime.now(UTC), random.randrange(64) / 64)

    def next_run(self) -> None:
        run = self.one("runs", RUNNING)
        self.report(run)
        if random.random() < 0.15:
            self.observer(run).failed_event(datetime.now(UTC), ["MemoryError"])
        else:
            self.complete(run)
        self.start()

    def remove(self, runs: list[Document]) -> None:
        """Sacred cannot delete, so laboratories have a script for it."""
        script = self.connect()
        for run in runs:
            script.metrics.delete_many({"run_id": run["_id"]})
            for artifact in run["artifacts"]:
                GridFS(script).delete(artifact["file_id"])
            script.runs.delete_one({"_id": run["_id"]})

    @quiet(minute=5, wait=15)
    def sweep_queued(self) -> None:
        """A scientist queues a sweep of 16 runs."""
        for _ in self.paced(range(16), 0.3):
            self.observer().queued_event(queue_time=datetime.now(UTC), **description())

    @accident("runs", "metrics", "fs.files", "fs.chunks", minute=10, wait=60)
    def best_runs_pruned(self) -> None:
        """A cleanup takes accuracy for loss, and deletes the best runs with their metrics and models."""
        with self.mistake():
            self.remove(list(self.db.runs.find({"result": {"$gt": 0.6}})))

    @quiet(minute=15, wait=20)
    def failed_runs_removed(self) -> None:
        """A scientist removes two failed runs."""
        self.remove(self.some(2, "runs", {"status": "FAILED"}))

    @accident("fs.chunks", minute=20, wait=90)
    def chunks_taken_for_orphans(self) -> None:
        """A search for orphaned chunks compares ids with strings, and deletes the contents of every model."""
        script = self.connect()
        with self.mistake():
            files = [str(file) for file in script.fs.files.distinct("_id")]
            script.fs.chunks.delete_many({"files_id": {"$nin": files}})

    @intended(minute=25, wait=10)
    def output_cleared(self) -> None:
        """An operator clears the captured output of completed runs to save space."""
        self.connect().runs.update_many(COMPLETED, {"$set": {"captured_out": ""}})

    @accident("runs", minute=30, wait=40)
    def projection_saved(self) -> None:
        """A notebook reads three fields of a project's runs, adds a tag, and replaces each run with the result."""
        script = self.connect()
        runs = script.runs.find(COMPLETED | {"experiment.name": "vision"}, ["config", "result", "status"])
        for run in self.paced(runs, 0.05):
            with self.mistake():
                script.runs.replace_one({"_id": run["_id"]}, run | {"tags": ["paper"]})

    @accident("runs", minute=35, wait=30)
    def finished_runs_overwritten(self) -> None:
        """A reused job file still has the option overwrite, so six new runs replace finished ones."""
        for run in self.paced(self.some(6, "runs", COMPLETED), 2):
            observer = MongoObserver(client=self.connect().client, db_name=self.db.name, overwrite=run["_id"])
            with self.mistake():
                observer.started_event(start_time=datetime.now(UTC), **description())

    @quiet(minute=38, wait=30, stop=True)
    def allocation_ends(self) -> None:
        """The cluster's time limit interrupts all twelve runs."""
        with self.traffic.held():
            for run in self.db.runs.find(RUNNING):
                self.observer(run).interrupted_event(datetime.now(UTC), "TIMEOUT")

    @quiet(minute=2, load="heavy")
    def short_epochs(self) -> None:
        """Small models report their metrics at a high rate."""

    @accident("metrics", minute=2.2, wait=15, load="heavy")
    def curves_cut(self) -> None:
        """A script to thin out old curves lacks its filter, and leaves one point in all, while runs append more."""
        last_point = {field: {"$each": [], "$slice": -1} for field in ("steps", "values", "timestamps")}
        with self.mistake():
            self.connect().metrics.update_many({}, {"$push": last_point})

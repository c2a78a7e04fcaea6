"""FireWorks schedules calculations of three steps. Its users and workers each have their own LaunchPad."""

import random

from fireworks import Firework, FWAction, FWorker, LaunchPad, PyTask, Workflow

from recorder.application import Application, unique
from recorder.scenario import accident, quiet
from recorder.traffic import Actions


class Driver(Application):
    title = "FireWorks 2.1.4"
    rates = {"light": 0.15, "heavy": 15}
    # A second client would mostly sleep on the locks of workflows.
    clients = 1

    def install(self) -> None:
        self.portal = self.launchpad()
        self.workers = [self.launchpad() for _ in range(3)]
        self.portal.reset("", require_password=False)
        for _ in range(50):
            self.submit()
        for _ in range(50):
            self.begin()
            self.finish()

    def actions(self) -> Actions:
        return {self.submit: 10, self.begin: 28, self.ping: 25, self.finish: 28, self.prioritise: 3, self.retry: 2}

    def launchpad(self) -> LaunchPad:
        return LaunchPad(host=self.uri, name=self.db.name, uri_mode=True, strm_lvl="ERROR")

    def workflow(self) -> Workflow:
        steps: list[Firework] = []
        for name in ("relax", "static", "bands"):
            spec = {"cutoff": random.choice([400, 520, 600]), "_priority": len(steps) + 1}
            steps.append(Firework(PyTask(func=f"materials.{name}"), spec, name=name, parents=steps[-1:]))
        return Workflow(steps, name=unique("material"))

    def steps(self, count: int, state: str) -> list[int]:
        return [step["fw_id"] for step in self.some(count, "fireworks", {"state": state})]

    def first_steps(self, count: int, state: str) -> list[int]:
        return [workflow["nodes"][0] for workflow in self.some(count, "workflows", {"state": state})]

    def submit(self) -> None:
        self.portal.add_wf(self.workflow())

    def begin(self) -> None:
        random.choice(self.workers).checkout_fw(FWorker(), "/scratch/launch", host="node", ip="127.0.0.1")

    def ping(self) -> None:
        for launch in self.some(1, "launches", {"state": "RUNNING"}):
            random.choice(self.workers).ping_launch(launch["launch_id"])

    def finish(self) -> None:
        for launch in self.some(1, "launches", {"state": "RUNNING"}):
            result = FWAction(stored_data={"energy": -random.randrange(999)})
            state = "FIZZLED" if random.random() < 0.08 else "COMPLETED"
            random.choice(self.workers).complete_launch(launch["launch_id"], result, state)

    def prioritise(self) -> None:
        for step in self.steps(1, "READY"):
            self.portal.set_priority(step, random.randint(4, 9))

    def retry(self) -> None:
        for step in self.steps(1, "FIZZLED"):
            self.portal.rerun_fw(step)

    @quiet(minute=10, wait=5)
    def batch_submitted(self) -> None:
        """A scientist submits twelve workflows at once."""
        self.launchpad().bulk_add_wfs([self.workflow() for _ in range(12)])

    @accident("fireworks", "workflows", minute=20, wait=15)
    def wrong_workflows_archived(self) -> None:
        """A wrong query archives 15 workflows that are ready to run."""
        script = self.launchpad()
        for step in self.first_steps(15, "READY"):
            with self.mistake():
                script.archive_wf(step)

    @quiet(minute=32, wait=5)
    def allocation_begins(self) -> None:
        """The cluster grants more nodes, and 15 steps begin within seconds."""
        for _ in self.paced(range(15), 0.3):
            with self.traffic.held():
                self.begin()

    @accident("launches", minute=44, wait=20)
    def results_unset(self) -> None:
        """To save space, a shell command removes the stored results of completed launches instead of failed ones."""
        with self.mistake():
            self.connect().launches.update_many({"state": "COMPLETED"}, {"$unset": {"action.stored_data": ""}})

    @quiet(minute=60, wait=15, stop=True)
    def an_hour_then_idle(self) -> None:
        """After an hour of calculations, the workers stop."""

    @accident("fireworks", "workflows", minute=61.5, wait=30, stop=True)
    def completed_steps_rerun(self) -> None:
        """A user reruns 25 completed steps instead of the failed ones, and then stops the workers."""
        script = self.launchpad()
        for step in self.steps(25, "COMPLETED"):
            with self.mistake():
                script.rerun_fw(step)

    @quiet(minute=1.5, load="heavy")
    def busy_cluster(self) -> None:
        """Workers take short steps at a high rate."""

    @accident("fireworks", "workflows", "launches", minute=1.6, wait=5, load="heavy")
    def completed_workflows_deleted(self) -> None:
        """A cleanup deletes 25 completed workflows with their steps and launches."""
        script = self.launchpad()
        for step in self.paced(self.first_steps(25, "COMPLETED"), 0.05):
            with self.mistake():
                script.delete_wf(step)

    @accident("fireworks", minute=2.2, wait=10, load="heavy")
    def wrong_cutoff(self) -> None:
        """A user sets a wrong cutoff in all waiting steps. Workers go on taking them."""
        script = self.launchpad()
        with self.mistake():
            script.update_spec(script.get_fw_ids({"state": "WAITING"}), {"cutoff": 52})

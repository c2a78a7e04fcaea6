"""Agno keeps the conversations, memories, knowledge and schedules of a company's assistants."""

import random
import time

from agno.db.base import SessionType
from agno.db.mongo import MongoDb
from agno.db.schemas.knowledge import KnowledgeRow
from agno.db.schemas.memory import UserMemory
from agno.db.schemas.scheduler import Schedule, ScheduleRun
from agno.run.agent import RunInput, RunOutput
from agno.run.base import RunStatus
from agno.session.agent import AgentSession

from recorder.application import WORDS, unique, words
from recorder.oplog import Document
from recorder.scenario import accident, intended, quiet
from recorder.traced import TracedApplication, slowly
from recorder.traffic import Actions, Jobs

SESSIONS = "agno_sessions"
RUNS = "agno_runs"
MEMORIES = "agno_memories"
KNOWLEDGE = "agno_knowledge"
SCHEDULES = "agno_schedules"
SCHEDULE_RUNS = "agno_schedule_runs"
LEARNINGS = "agno_learnings"
AGENTS = ["support", "sales", "travel", "payroll"]
USERS = [f"user{number}" for number in range(70)]


def now() -> int:
    return int(time.time())


def memory(user: str) -> UserMemory:
    return UserMemory(words(4), unique("m"), random.sample(WORDS, 2), user, agent_id=random.choice(AGENTS))


def article() -> KnowledgeRow:
    return KnowledgeRow(
        id=unique("k"),
        name=words(2),
        description=words(4),
        metadata={"team": random.choice(AGENTS)},
        size=random.randint(1, 90) * 1000,
        access_count=0,
        status="completed",
        created_at=now(),
    )


class Driver(TracedApplication):
    title = "Agno 3.1.10"
    rates = {"light": 2.5}

    def install(self) -> None:
        self.store = self.open()
        self.worker = self.open()
        self.cron = self.connect()

        for _ in range(160):
            self.begin_chat()
        for _ in range(200):
            self.chat()
        self.store.upsert_memories([memory(random.choice(USERS)) for _ in range(350)])
        for _ in range(120):
            self.store.upsert_knowledge_content(article())
        for user in USERS:
            self.learn(user)
        for number in range(48):
            agent = AGENTS[number % len(AGENTS)]
            schedule = Schedule(
                id=unique("d"),
                name=f"digest {number}",
                cron_expr="*/5 * * * *",
                endpoint=f"/agents/{agent}/runs",
                payload={"message": words(3)},
                next_run_at=now() + number * 6,
            )
            self.store.create_schedule(schedule.to_dict())
        self.run_schedules()
        self.count_usage()

    def actions(self) -> Actions:
        return {
            self.chat: 34,
            self.begin_chat: 10,
            self.remember: 14,
            self.revise_memory: 9,
            self.tidy_memories: 3,
            self.look_up: 12,
            self.learn: 8,
            self.rename_chat: 4,
            self.delete_chat: 3,
            self.add_article: 2,
            self.move_schedule: 1,
        }

    def jobs(self) -> Jobs:
        return {
            self.run_schedules: 5,
            self.expire_chats: 45,
            self.archive_chats: 30,
            self.prune_schedule_runs: 60,
            self.count_usage: 240,
        }

    def open(self) -> MongoDb:
        return MongoDb(db_client=self.connect().client, db_name=self.db.name)

    def session(self, found: Document) -> AgentSession:
        return self.store.get_session(found["session_id"], SessionType.AGENT)

    def answer(self, session: AgentSession) -> None:
        run = RunOutput(
            run_id=unique("r"),
            agent_id=session.agent_id,
            session_id=session.session_id,
            user_id=session.user_id,
            input=RunInput(words(3)),
            content=words(5),
            status=RunStatus.completed,
        )
        turns = len(session.runs or [])
        session.session_data = (session.session_data or {}) | {"session_state": {"turns": turns + 1}}
        self.store.upsert_session(session)
        self.store.upsert_run(run, session.session_id, session.user_id, turns)

    def begin_chat(self) -> None:
        self.answer(
            AgentSession(
                unique("s"),
                agent_id=random.choice(AGENTS),
                user_id=random.choice(USERS),
                session_data={"session_name": words(2)},
                metadata={"channel": random.choice(["web", "web", "slack", "mail"])},
                created_at=now(),
            )
        )

    def chat(self) -> None:
        self.answer(self.session(self.one(SESSIONS)))

    def rename_chat(self) -> None:
        self.store.rename_session(self.one(SESSIONS)["session_id"], SessionType.AGENT, words(2))

    def delete_chat(self) -> None:
        self.store.delete_session(self.one(SESSIONS)["session_id"])

    def remember(self) -> None:
        self.store.upsert_user_memory(memory(random.choice(USERS)))

    def revise_memory(self) -> None:
        found = self.store.get_user_memory(self.one(MEMORIES)["memory_id"])
        found.memory = words(4)
        self.store.upsert_user_memory(found)

    def tidy_memories(self) -> None:
        user = self.one(MEMORIES)["user_id"]
        chosen = self.some(random.randint(1, 5), MEMORIES, {"user_id": user})
        self.store.delete_user_memories([found["memory_id"] for found in chosen], user)

    def learn(self, user: str | None = None) -> None:
        user = user or random.choice(USERS)
        self.store.upsert_learning(f"profile_{user}", "user_profile", {"interests": words(3)}, user)

    def look_up(self) -> None:
        row = self.store.get_knowledge_content(self.one(KNOWLEDGE)["id"])
        row.access_count = (row.access_count or 0) + 1
        self.store.upsert_knowledge_content(row)

    def add_article(self) -> None:
        row = article()
        for status in ["processing", "completed"]:
            self.store.upsert_knowledge_content(row.model_copy(update={"status": status}))

    def move_schedule(self) -> None:
        self.store.update_schedule(self.one(SCHEDULES)["id"], payload={"message": words(3)})

    def run_schedules(self) -> None:
        while schedule := self.worker.claim_due_schedule("worker"):
            run = ScheduleRun(unique("e"), schedule["id"], triggered_at=now())
            self.worker.create_schedule_run(run.to_dict())
            self.worker.update_schedule_run(run.id, status="success", status_code=200, completed_at=now())
            self.worker.release_schedule(schedule["id"], now() + random.randint(270, 330))

    def prune_schedule_runs(self) -> None:
        for schedule in self.db[SCHEDULE_RUNS].distinct("schedule_id"):
            self.worker.delete_schedule_runs(schedule, before=now() - 180)

    def expire_chats(self) -> None:
        oldest = self.db[SESSIONS].find().sort("updated_at").limit(random.randint(2, 6))
        self.worker.delete_sessions([found["session_id"] for found in oldest])

    def archive_chats(self) -> None:
        idle = self.db[SESSIONS].find({"metadata.archived": None}).sort("updated_at").limit(random.randint(3, 9))
        chosen = {"_id": {"$in": [found["_id"] for found in idle]}}
        self.cron[SESSIONS].update_many(chosen, {"$set": {"metadata.archived": True}})

    def count_usage(self) -> None:
        self.worker.calculate_metrics()

    @quiet(minute=5.5)
    def morning(self) -> None:
        """People chat with the assistants, and the jobs run."""

    @accident(MEMORIES, minute=6, wait=12)
    def all_memories_cleared(self) -> None:
        """A handler for "forget me" calls clear_memories, which takes no user, and removes everybody's."""
        with self.mistake():
            self.store.clear_memories()

    @quiet(minute=6.5, wait=8)
    def user_leaves(self) -> None:
        """A user who leaves the company is erased, with chats, memories and profile."""
        user = self.one(SESSIONS)["user_id"]
        self.store.delete_sessions(self.db[SESSIONS].distinct("session_id", {"user_id": user}), user)
        self.store.delete_user_memories(self.db[MEMORIES].distinct("memory_id", {"user_id": user}), user)
        self.store.delete_user_learnings(user)

    @accident(SCHEDULES, minute=7, wait=15, backup=20)
    def wrong_agents_retired(self) -> None:
        """A deployment with an incomplete list of agents disables the schedules of three that still exist."""
        with self.mistake():
            for agent in AGENTS[1:]:
                self.store.disable_schedules_for_target("agent", agent, "target removed")

    @intended(minute=7.5, wait=8)
    def region_added(self) -> None:
        """A migration adds the region to every article."""
        self.connect()[KNOWLEDGE].update_many({}, {"$set": {"metadata.region": "eu"}})

    @accident(RUNS, minute=8, wait=15)
    def answers_redacted(self) -> None:
        """A shell command should redact one user's answers, but its pattern user1 also matches ten others."""
        with self.mistake():
            chosen = slowly({"user_id": {"$regex": "^user1"}}, 50)
            self.connect()[RUNS].update_many(chosen, {"$set": {"run_data.content": "[redacted]"}})

    @quiet(minute=8.5, wait=10, backup=25)
    def chats_tidied(self) -> None:
        """Soon after the backup began, a user deletes six old chats."""
        for _ in self.paced(range(6), 1):
            self.delete_chat()

    @accident(SESSIONS, RUNS, minute=9, wait=20)
    def retention_sorted_backwards(self) -> None:
        """A new release of the retention job sorts the wrong way, and deletes the 60 latest chats in pages of 20."""
        with self.mistake():
            for _ in self.paced(range(3), 1):
                latest = self.db[SESSIONS].find().sort("updated_at", -1).limit(20)
                self.worker.delete_sessions([found["session_id"] for found in latest])

    @quiet(minute=9.5, wait=10)
    def usage_refreshed(self) -> None:
        """A manager refreshes the usage figures, while the jobs catch up."""
        self.count_usage()
        self.archive_chats()
        self.prune_schedule_runs()

    @accident(KNOWLEDGE, minute=10, wait=15)
    def sync_without_metadata(self) -> None:
        """A script syncs the articles from an export without metadata, so each upsert erases the team and count."""
        script = self.open()
        with self.mistake():
            for found in self.paced(self.db[KNOWLEDGE].find(), 0.08):
                script.upsert_knowledge_content(
                    KnowledgeRow(**{name: found[name] for name in ["id", "name", "description", "size", "status"]})
                )

    @accident(LEARNINGS, minute=10.8, wait=25, backup=40)
    def profiles_dropped(self) -> None:
        """A developer drops the learnings in the wrong shell. The assistants create the collection again."""
        with self.mistake():
            self.connect()[LEARNINGS].drop()

    @quiet(minute=11.3, wait=12)
    def long_conversation(self) -> None:
        """One user sends twenty messages in quick succession."""
        found = self.one(SESSIONS)
        for _ in self.paced(range(20), 0.5):
            self.answer(self.session(found))

    @accident(MEMORIES, minute=11.8, wait=30)
    def memories_given_to_one_user(self) -> None:
        """A request to merge two accounts lacks its filter, and gives the sales assistant's memories to one user."""
        memories = self.store.get_user_memories(agent_id="sales")
        for found in memories:
            found.user_id = USERS[7]
        with self.mistake():
            self.store.upsert_memories(memories)

    @quiet(minute=13)
    def afternoon(self) -> None:
        """Chats begin, are archived and expire."""

    @accident(SESSIONS, minute=13.1, wait=45)
    def titles_from_failing_model(self) -> None:
        """A task that gives chats better titles stores its model's error message as the title of 70."""
        with self.mistake():
            for found in self.paced(self.some(70, SESSIONS), 0.7):
                self.store.rename_session(found["session_id"], SessionType.AGENT, "Error: rate limit exceeded")

#!/usr/bin/env python3
"""Runs a real kube-apiserver on three members of raftd that keep their values in files.

Usage: apiserver.py RAFTD KUBE_APISERVER [SECONDS]

Clients create, update, list and watch ConfigMaps of 16 KB while members are killed. The status is 0
if no acknowledged write is missing from a list or from the watch. Then the cluster is restored under
an API server with a watch cache, which has to show the restored objects. It needs openssl.
"""

import base64
import http.client
import json
import random
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

MAPS = "/api/v1/namespaces/default/configmaps"
FAILURES = (OSError, http.client.HTTPException, json.JSONDecodeError)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def content(name: str, round_: int) -> dict[str, str]:
    return {"round": str(round_), "text": random.Random(f"{name} {round_}").randbytes(8000).hex()}


def round_of(found: dict[str, Any]) -> tuple[str, int]:
    name, round_ = found["metadata"]["name"], int(found["data"]["round"])
    assert found["data"] == content(name, round_), f"{name} has wrong data"
    return name, round_


class Run:
    def __init__(self, raftd: str, directory: Path) -> None:
        self.raftd, self.directory, self.port = raftd, directory, free_port()
        urls = [f"http://127.0.0.1:{free_port()}" for _ in range(6)]
        self.clients, self.peers = urls[:3], urls[3:]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.written: set[tuple[str, int]] = set()
        self.watched: set[tuple[str, int]] = set()
        self.faults: list[BaseException] = []
        self.lists, self.is_calm, self.is_over = 0, False, False

    def launch(self, name: str, *command: str) -> None:
        with open(self.directory / f"{name}.log", "ab") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log)

    def member_flags(self, place: int) -> list[str]:
        cluster = ",".join(f"n{at}={url}" for at, url in enumerate(self.peers))
        client, peer = self.clients[place], self.peers[place]
        return [
            f"--name=n{place}", f"--data-dir={self.directory}/n{place}",
            f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster={cluster}", "--snapshot-count=500", "--snapshot-catchup-entries=50",
            "--incremental-snapshots", "--value-cache-bytes=100000",
            "--initial-cluster-token=kubernetes",
        ]

    def start_member(self, place: int) -> None:
        self.launch(f"n{place}", self.raftd, *self.member_flags(place))

    def stop(self, name: str) -> None:
        self.processes[name].kill()
        self.processes[name].wait()

    def start_apiserver(self, program: str, *flags: str) -> None:
        key, tokens = self.directory / "key.pem", self.directory / "tokens.csv"
        subprocess.run(["openssl", "genrsa", "-out", key], check=True, capture_output=True)
        tokens.write_text("token,admin,1,system:masters\n")
        self.launch(
            "apiserver", program, f"--etcd-servers={','.join(self.clients)}", *flags,
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none", f"--secure-port={self.port}",
            f"--cert-dir={self.directory}", f"--token-auth-file={tokens}",
            f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://localhost", "--service-cluster-ip-range=10.0.0.0/24",
            "--etcd-compaction-interval=40s",
        )

    def call(self, method: str, path: str, body: object = None) -> http.client.HTTPResponse:
        trust = ssl.create_default_context(cafile=self.directory / "apiserver.crt")
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=20, context=trust)
        headers = {"Authorization": "Bearer token", "Content-Type": "application/json"}
        connection.request(method, path, json.dumps(body) if body else None, headers)
        return connection.getresponse()

    def repeat(self, work: Callable[[], object], is_done: Callable[[], bool]) -> threading.Thread:
        def run() -> None:
            while not is_done() and not self.faults:
                try:
                    work()
                except FAILURES:
                    time.sleep(0.2)
                except (AssertionError, KeyError) as fault:
                    self.faults.append(fault)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        return thread

    def write(self) -> None:
        name = f"map-{random.getrandbits(64):x}"
        for round_, (method, path) in enumerate([("POST", MAPS), ("PUT", f"{MAPS}/{name}")]):
            body = {"metadata": {"name": name}, "data": content(name, round_)}
            if self.call(method, path, body).status >= 300:
                return
            self.written.add((name, round_))

    def check_list(self) -> None:
        expected, found, token = set(self.written), {}, ""
        while True:
            response = self.call("GET", f"{MAPS}?limit=200&continue={token}")
            if response.status != 200:
                raise OSError(response.status)
            page = json.load(response)
            found.update(map(round_of, page["items"]))
            if not (token := page["metadata"].get("continue")):
                break
        lost = [name for name, round_ in expected if found.get(name, -1) < round_]
        assert not lost, f"a list lacks {lost}"
        self.lists += 1
        time.sleep(2)

    def watch(self, since: list[str]) -> None:
        for line in self.call("GET", f"{MAPS}?watch=1&resourceVersion={since[0]}"):
            event = json.loads(line)
            if event["type"] == "ERROR":
                assert event["object"]["code"] != 410, "the watch has fallen behind a compaction"
                return
            version = event["object"]["metadata"]["resourceVersion"]
            assert int(version) > int(since[0]), "an event is out of order"
            since[0] = version
            self.watched.add(round_of(event["object"]))

    def wait(self, what: str, is_met: Callable[[], object]) -> None:
        deadline = time.monotonic() + 90
        while not is_met():
            assert not self.faults, self.faults
            assert time.monotonic() < deadline, f"{what} takes too long"
            time.sleep(0.2)

    def test(self, apiserver: str, seconds: float) -> str:
        for place in range(3):
            self.start_member(place)
        # Without its own cache, each list and each watch reaches raftd.
        self.start_apiserver(apiserver, "--watch-cache=false")
        since: list[str] = []

        def first_list() -> None:
            since.extend(filter(None, [json.load(self.call("GET", MAPS))["metadata"].get("resourceVersion")]))

        self.repeat(first_list, lambda: bool(since))
        self.wait("the start", lambda: since)
        self.repeat(lambda: self.watch(since), lambda: self.is_over)
        self.repeat(self.check_list, lambda: self.is_over)
        writers = [self.repeat(self.write, lambda: self.is_calm) for _ in range(2)]
        deadline, kills = time.monotonic() + seconds, 0
        while time.monotonic() < deadline and not self.faults:
            time.sleep(5)
            self.processes[f"n{kills % 3}"].kill()
            time.sleep(3)
            self.start_member(kills % 3)
            kills += 1
        self.is_calm = True
        for writer in writers:
            writer.join()
        lists = self.lists
        self.wait("the last list", lambda: self.lists > lists + 1)
        self.wait("the last event", lambda: self.written <= self.watched)
        assert len(self.written) > 10 * kills and not self.faults, (len(self.written), self.faults)
        return f"{len(self.written)} writes, {kills} kills, {self.lists} lists: nothing is missing"

    def save(self, file: Path) -> None:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"{self.clients[0]}/v3/maintenance/snapshot", b"{}", 60) as lines:
            parts = (json.loads(line)["result"].get("blob", "") for line in lines)
            file.write_bytes(b"".join(map(base64.b64decode, parts)))

    def succeeds(self, method: str, path: str, body: object = None) -> bool:
        try:
            return self.call(method, path, body).status < 300
        except FAILURES:
            return False

    def shows(self, expected: dict[str, int]) -> bool:
        """Whether a list from the watch cache and a consistent one both have these rounds."""
        try:
            paths = [f"{MAPS}?labelSelector=restore{more}" for more in ("&resourceVersion=0", "")]
            pages = [json.load(self.call("GET", path)) for path in paths]
        except FAILURES:
            return False
        return all(dict(map(round_of, page.get("items", []))) == expected for page in pages)

    def test_restore(self, apiserver: str) -> str:
        self.is_over = True
        self.stop("apiserver")
        self.start_apiserver(apiserver)

        def write(method: str, name: str, round_: int) -> None:
            metadata = {"name": name, "labels": {"restore": "yes"}}
            body = {"metadata": metadata, "data": content(name, round_)}
            path = MAPS if method == "POST" else f"{MAPS}/{name}"
            assert self.succeeds(method, path, None if method == "DELETE" else body), (method, name)

        self.wait("the second start", lambda: self.succeeds("GET", "/readyz"))
        saved, backup = {"changed": 0, "deleted": 0}, self.directory / "backup.db"
        for name in saved:
            write("POST", name, 0)
        self.save(backup)
        for round_ in (1, 2):
            write("PUT", "changed", round_)
            write("DELETE", "deleted", 0)
            write("POST", "lost", 0)
            self.wait("the cache", lambda: self.shows({"changed": round_, "lost": 0}))
            for place in range(3):
                self.stop(f"n{place}")
                shutil.rmtree(self.directory / f"n{place}")
                restore = [self.raftd, "restore", str(backup), *self.member_flags(place)]
                restored = subprocess.run(restore, check=False, capture_output=True)
                assert restored.returncode == 0, restored.stderr
            for place in range(3):
                self.start_member(place)
            self.wait("the list of the restored objects", lambda: self.shows(saved))
        return "2 restores of one backup: the running API server shows the restored objects"


def main() -> None:
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as directory:
        run = Run(sys.argv[1], Path(directory))
        try:
            print(run.test(sys.argv[2], float(sys.argv[3]) if sys.argv[3:] else 120))
            print(run.test_restore(sys.argv[2]))
        except AssertionError:
            for log in Path(directory).glob("*.log"):
                print(log.name, *log.read_text().splitlines()[-10:], sep="\n", file=sys.stderr)
            raise
        finally:
            run.is_over = True
            for process in run.processes.values():
                process.kill()
                process.wait()


if __name__ == "__main__":
    main()

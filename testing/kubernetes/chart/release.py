"""A user's view of one release: the manual's commands, and checks of the result."""

import base64
import json
import os
import re
import shutil
import textwrap
from dataclasses import dataclass
from pathlib import Path

from common import REPOSITORY, Json, eventually, require, run
from kubelet import Kubelet, Pod
from load import Access, Client, Load

PAGES = sorted((REPOSITORY / "docs/server").glob("kubernetes*.md"))


def read_manual() -> dict[str, str]:
    """The `sh` blocks of each section that has any, as one script."""
    scripts: dict[str, str] = {}
    section = ""
    text = "".join(page.read_text() for page in PAGES)
    for part in re.finditer(r"(?ms)^#+ ([^\n]+)|^ *```(\w*)\n(.*?)^ *```", text):
        section = part[1] or section
        if part[2] == "sh":
            scripts[section] = scripts.get(section, "") + textwrap.dedent(part[3])
    return scripts


@dataclass
class Site:
    """What the scenarios share."""

    kubelet: Kubelet
    # The user's working directory, which contains the chart.
    directory: Path
    chart: str
    followed: set[str]
    releases: list["Release"]


class Release:
    def __init__(self, site: Site, namespace: str, name: str = "raftd") -> None:
        self.site, self.namespace, self.name = site, namespace, name
        self.kubelet, self.api = site.kubelet, site.kubelet.api
        self.base = f"/api/v1/namespaces/{namespace}"
        self.tls_secret = f"{name}-tls"
        self.load: Load
        self.env = {
            "PATH": f"{Path(__file__).resolve().parent}:{os.environ['PATH']}",
            "HOME": str(site.directory),
            "KUBECONFIG": str(self.api.kubeconfig(namespace)),
            "REAL_KUBECTL": shutil.which("kubectl") or "",
            "SANDBOXES": str(self.kubelet.directory / "pods" / namespace),
            "REPOSITORY": "raftd",
        }
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        metadata = {"name": namespace, "labels": labels}
        self.api.request("POST", "/api/v1/namespaces", {"metadata": metadata})
        site.releases.append(self)

    def shell(self, script: str, stdin: str = "") -> str:
        command = ("bash", "-eo", "pipefail", "-c", script)
        return run(*command, stdin=stdin, cwd=self.site.directory, env=self.env)

    def follow(self, section: str) -> str:
        """Runs a section of the manual. Each `#>` line must be printed, where `…` is any text."""
        script = read_manual()[section]
        output = self.shell(f"exec 2>&1\n{script}")
        lines = output.splitlines()
        for expected in re.findall(r"(?m)^#> (.*)", script):
            pattern = ".*".join(map(re.escape, expected.split("…")))
            found = [line for line in lines if re.fullmatch(pattern, line)]
            require(found, f"{section}: expected the line\n{expected}\nin\n{output}")
            lines.remove(found[0])
        self.site.followed.add(section)
        return output

    def helm(self, verb: str, values: str, options: str = "--wait") -> None:
        reuse = "--reset-then-reuse-values" if verb == "upgrade" else ""
        values = f"--set image.repository=raftd,{values}".rstrip(",")
        self.shell(f"helm {verb} {self.name} {self.site.chart} {reuse} {options} {values}")

    def create(self, *objects: Json) -> None:
        self.shell("kubectl apply -f -", "\n".join(map(json.dumps, objects)))

    def raftctl(self, arguments: str) -> str:
        return self.shell(f"kubectl exec {self.name}-0 -- raftctl {arguments}")

    def secret(self, name: str, key: str) -> str:
        data = self.api.call("GET", f"{self.base}/secrets/{name}")["data"]
        return base64.b64decode(data[key]).decode()

    def access(self) -> Access:
        password = self.secret(f"{self.name}-credentials", "root-password")
        return Access(self.host(), self.secret(self.tls_secret, "ca.crt"), password)

    def host(self) -> str:
        return f"{self.name}-client.{self.namespace}.svc"

    def start_load(self, access: Access | None = None) -> None:
        def addresses() -> list[str]:
            return [
                endpoint["addresses"][0]
                for namespace, service, endpoint in self.kubelet.ready_endpoints()
                if (namespace, service) == (self.namespace, f"{self.name}-client")
            ]

        self.load = Load(access or self.access(), addresses)
        self.load.progress()

    def key(self, ordinal: int) -> str:
        return f"{self.namespace}/{self.name}-{ordinal}"

    def pod(self, ordinal: int) -> Pod:
        return eventually(self.key(ordinal), lambda: self.kubelet.pods.get(self.key(ordinal)))

    def processes(self, count: int) -> list[object]:
        """Changes when one of the first `count` pods is replaced or restarts."""
        return [(pod.uid, pod.starts) for pod in map(self.pod, range(count))]

    def log(self, ordinal: int) -> str:
        return (self.kubelet.directory / "pods" / self.key(ordinal) / "log").read_text()

    def evict(self, ordinal: int) -> bool:
        """Does what `kubectl drain` does. Returns whether the disruption budget allowed it."""
        name = f"{self.name}-{ordinal}"
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        status, content = self.api.request("POST", f"{self.base}/pods/{name}/eviction", eviction)
        require(status in (201, 429), f"the eviction failed: {content!r}")
        return status == 201

    def lose_volumes(self, *ordinals: int) -> None:
        """Kills the pods and deletes their claims. The new pods stay down until `bring_up`."""
        self.kubelet.down.update(map(self.key, ordinals))
        pods = list(map(self.pod, ordinals))
        eventually("the crash", lambda: not any(pod.sandbox.is_running() for pod in pods))
        claims = " ".join(f"data-{self.name}-{ordinal}" for ordinal in ordinals)
        self.shell(f"kubectl delete pvc --wait=false {claims}")
        self.delete_pods(*ordinals)

    def delete_pods(self, *ordinals: int) -> None:
        """kubectl's own wait can miss a pod that is replaced quickly, and then never ends."""
        pods = list(map(self.pod, ordinals))
        names = " ".join(pod.metadata["name"] for pod in pods)
        self.shell(f"kubectl delete pod --wait=false --ignore-not-found {names}")
        eventually("new pods", lambda: not set(pods) & set(map(self.pod, ordinals)))

    def bring_up(self, *ordinals: int) -> None:
        self.kubelet.down.difference_update(map(self.key, ordinals))

    def has_voters(self, count: int) -> bool:
        """Whether the first `count` pods are ready, and are exactly the members."""
        if not all(self.pod(ordinal).is_ready() for ordinal in range(count)):
            return False
        client = Client(self.pod(0).sandbox.address, self.load.access)
        members = client.call("cluster/member/list", {"linearizable": True})["members"]
        found = sorted((it.get("name", ""), it.get("isLearner", False)) for it in members)
        require(found == [(f"{self.name}-{it}", False) for it in range(count)], f"{members}")
        return True

    def verify(self, step: str, count: int = 3) -> None:
        eventually(f"{count} voters", lambda: self.has_voters(count))
        self.load.progress()
        for ordinal in range(count):
            self.load.check(self.pod(ordinal).sandbox.address)
        print(f"  {step}: {count} voters, {self.load.summary()}", flush=True)

    def destroy(self) -> None:
        if hasattr(self, "load"):
            self.load.is_over = True
        self.shell("kubectl delete statefulset --all; kubectl delete pod --all --grace-period=1")

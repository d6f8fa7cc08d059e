#!/usr/bin/env python3
"""Runs the commands of the server manual on machines with systemd; see README.md."""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parent.parent
STEP_SECONDS = 90
PACKAGES = "*_amd64.deb"
THREE = "n1 n2 n3"
FIVE = "n1 n2 n3 n4 n5"


class Failure(Exception):
    """The manual and the programs disagree."""


@dataclass(frozen=True)
class Step:
    """The lines of a page from one `# on MACHINES` to the next, or to the end of the block."""

    line: int
    machines: list[str]
    script: str

    def check(self, output: str) -> None:
        """Each `#>` line has to be a line of the output, apart from blanks; `…` is any text."""
        lines = [" ".join(line.split()) for line in output.splitlines()]
        for expected in re.findall(r"^#> (.*)", self.script, re.MULTILINE):
            pattern = ".*".join(map(re.escape, " ".join(expected.split()).split("…")))
            found = next((line for line in lines if re.fullmatch(pattern, line)), None)
            if found is None:
                raise Failure(f"expected the line\n{expected}\nbut the output is\n{output}")
            lines.remove(found)


def read_manual(pages: Path) -> dict[str, list[Step]]:
    """The steps of each section that has any, by its link, such as `members.md#add-members`."""
    sections: dict[str, list[Step]] = {}
    for page in sorted(pages.glob("*/*.md")):
        text, link = page.read_text(encoding="utf-8"), page.name
        for part in re.finditer(r"(?ms)^#+ ([^\n]+)|^ *```\w*\n(.*?)^ *```", text):
            if part[1]:
                anchor = re.sub(r"[^\w -]", "", part[1].lower()).replace(" ", "-")
                link = f"{page.name}#{anchor}"
                continue
            block = textwrap.dedent(part[2])
            for step in re.finditer(r"(?ms)^# on ([^\n]+)\n(.*?)(?=^# on |\Z)", block):
                line = (text[: part.start(2)] + block[: step.start()]).count("\n") + 1
                sections.setdefault(link, []).append(Step(line, step[1].split(), step[2]))
    return sections


def call(*command: str | Path) -> str:
    """Runs a program that has to succeed, and returns all that it printed."""
    done = subprocess.run(
        ["timeout", "--verbose", str(STEP_SECONDS), *command],
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        encoding="utf-8", errors="replace", check=False,
    )
    if done.returncode != 0:
        raise Failure(f"exit status {done.returncode} of\n{command[-1]}\noutput:\n{done.stdout}")
    return done.stdout


def eventually(attempt: Callable[[], object]) -> None:
    """Polls until the attempt succeeds, for at most a minute."""
    deadline = time.monotonic() + 60
    while True:
        try:
            attempt()
            return
        except Failure:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


class Machine:
    """A Debian with systemd as process 1. `n3` has the address 10.0.0.3."""

    def __init__(self, name: str, options: argparse.Namespace) -> None:
        self.name = name
        self.disk = Path(tempfile.mkdtemp(dir=options.scratch))
        cgroup = options.cgroup / self.disk.name
        cgroup.mkdir()
        self.process = subprocess.Popen(
            ["sh", "-ec", 'echo 0 > "$CGROUP/cgroup.procs"; exec "$@"', "sh",
             "unshare", "--cgroup", "--ipc", "--mount", "--net", "--pid", "--uts", "--kill-child",
             "sh", HERE / "boot.sh", options.image, self.disk, name],
            env={"PATH": os.environ["PATH"], "CGROUP": str(cgroup)}, stdin=subprocess.DEVNULL,
        )
        # Until the process is systemd, its root may be that of the host.
        find = ("pgrep", "--parent", str(self.process.pid), "--exact", "systemd")
        eventually(lambda: call(*find))
        self.pid = call(*find).strip()
        call("ip", "link", "add", "name", name, "up", "master", "switch",
             "type", "veth", "peer", "name", "eth0", "netns", self.pid)
        number = 9 if name == "admin" else int(name[1:])
        ip = ("nsenter", "--target", self.pid, "--net", "ip")
        call(*ip, "address", "add", f"10.0.0.{number}/24", "dev", "eth0")
        call(*ip, "link", "set", "eth0", "address", f"02:00:00:00:00:{number:02}", "up")
        eventually(lambda: self.run("systemctl is-active multi-user.target"))

    def run(self, script: str) -> str:
        """Runs commands in a new login shell of root, up to the first that fails."""
        return call("nsenter", "--target", self.pid, "--all", "env", "-i", "--chdir=/root",
                    "HOME=/root", "bash", "--login", "-eo", "pipefail", "-c", script)

    def upload(self, source: Path, target: str) -> None:
        shutil.copy(source, f"/proc/{self.pid}/root{target}")

    def destroy(self) -> None:
        call("ip", "link", "delete", self.name)
        self.process.kill()
        self.process.wait()
        # This process inherits systemd, which ends last, and any shell that has timed out.
        while os.wait()[0] != int(self.pid):
            pass
        shutil.rmtree(self.disk)


class Site:
    """The machines of one scenario, and the keys that their cluster has to hold."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.manual = read_manual(options.pages)
        self.followed: set[str] = set()
        self.machines: dict[str, Machine] = {}
        self.keys: dict[str, str] = {}

    def boot(self, names: str) -> None:
        for name in names.split():
            self.machines[name] = Machine(name, self.options)
        self.offer(names, self.options.packages)

    def offer(self, names: str, packages: Path) -> None:
        """Puts the packages of a folder where the manual installs them from."""
        for name in names.split():
            for package in packages.glob(PACKAGES):
                self.machines[name].upload(package, f"/root/{package.name}")

    def destroy(self, names: str) -> None:
        for name in names.split():
            self.machines.pop(name).destroy()

    def run(self, names: str, script: str) -> str:
        return "".join(self.machines[name].run(script) for name in names.split())

    def follow(self, link: str, instead: str = THREE, without: str | None = None) -> None:
        """Runs a section, for the machines `instead` where it names the first three.

        Where the section offers alternatives, `without` is a text from the steps to skip.
        """
        if link not in self.manual:
            raise Failure(f"{link} has no commands")
        sys.stdout.write(f"  {link}{'' if instead == THREE else ' for ' + instead}\n")
        self.followed.add(link)
        for step in self.manual[link]:
            if without and without in step.script:
                continue
            script = step.script.replace(THREE, instead)
            for name in instead.split() if step.machines == THREE.split() else step.machines:
                try:
                    output = self.run(name, script)
                    step.check(output)
                except Failure as failure:
                    raise Failure(f"{link}, line {step.line}, on {name}: {failure}") from None
                if self.options.verbose:
                    print(textwrap.indent(output.rstrip(), f"    {name}:{step.line}| "))

    def prepare(self, names: str) -> None:
        """Follows the three sections that install.md lists for preparing another machine."""
        with ThreadPoolExecutor() as pool:
            link = "install.md#install-the-package"
            list(pool.map(lambda name: self.follow(link, name), names.split()))
        self.follow("tls.md#issue-member-certificates", names)
        self.follow("install.md#configure-the-members", names)

    def write(self, name: str, client: str = "raftctl") -> None:
        key, value = f"test/{len(self.keys)}", os.urandom(8).hex()
        eventually(lambda: self.run(name, f"{client} put {key} {value}"))
        self.keys[key] = value

    def verify(self, names: str, client: str = "raftctl") -> None:
        """Exactly these machines are voters; each takes a write, and has exactly the keys."""
        machines = names.split()

        def all_vote() -> None:
            members = json.loads(self.run(machines[0], f"{client} member list -w json"))["members"]
            if len(members) != len(machines) or any(it.get("isLearner") for it in members):
                raise Failure(f"expected the voters {names}, but the members are {members}")

        eventually(all_vote)
        for name in machines:
            self.write(name, client)
        for name in machines:
            words = self.run(name, f"{client} get test/ --prefix").split()
            if (found := dict(zip(words[::2], words[1::2]))) != self.keys:
                raise Failure(f"{name} has the keys {found} instead of {self.keys}")
        print(f"    {names}: all {len(self.keys)} keys")

    def verify_service(self, names: str) -> None:
        """Like `verify`; and the installed program runs as the enabled service, with its user."""
        self.verify(names)
        self.run(names, """systemctl is-enabled raftd
            pid=$(systemctl show raftd --property MainPID --value)
            grep "^Uid:.$(id -u raftd)\\b" /proc/$pid/status
            test "$(readlink /proc/$pid/exe)" = /usr/bin/raftd""")


def install(site: Site, packages: Path | None = None) -> None:
    site.boot(f"admin {THREE}")
    if packages:
        site.offer(THREE, packages)
    site.follow("tls.md#create-the-certificate-authorities")
    site.prepare(THREE)


def found(site: Site, packages: Path | None = None) -> None:
    install(site, packages)
    site.run(THREE, """test "$(systemctl is-enabled raftd)" = disabled
        test "$(systemctl is-active raftd)" = inactive""")
    site.follow("install.md#start-the-cluster")
    site.follow("install.md#verify-the-result")
    site.verify_service(THREE)


def members(site: Site) -> None:
    found(site)
    site.follow("replace-member.md#replace-the-disk")
    site.follow("replace-member.md#verify-the-result")
    site.verify_service(THREE)
    site.boot("n4 n5")
    site.prepare("n4 n5")
    site.follow("members.md#add-members")
    site.verify_service(FIVE)
    site.follow("members.md#remove-members")
    site.verify_service(THREE)
    site.follow("tls.md#issue-a-client-certificate")
    site.follow("certificates.md#revoke-a-certificate")
    site.verify_service(THREE)
    # The page also allows shrinking to one member, if the others are still running.
    site.run("n1", "raftctl member remove n3; raftctl member remove n2")
    site.verify_service("n1")


def restore(site: Site) -> None:
    """Restores a revision first, because a restored cluster skips far past the page's example."""
    found(site)
    site.follow("backup.md#set-up-continuous-backups")
    # The page's last step has no command: it waits for the first full backup.
    has_full_backup = "raftctl backup list /mnt/backups/*/* | grep 'full backups: [1-9]'"
    eventually(lambda: site.run("n1", has_full_backup))
    site.verify_service(THREE)
    # The page goes back to the revision 100.
    site.run("n1", """until raftctl put filler x -w json | grep '"revision":100,'; do :; done""")
    site.run("n1", "raftctl del test/ --prefix")
    eventually(lambda: site.run("n1", "raftctl backup list /mnt/backups/*/* | grep 'to 101,'"))
    site.follow("backup.md#verify-your-backups")
    site.follow("restore-point.md#choose-a-point-to-restore")
    site.follow("restore.md#restore-the-cluster", without="backup.db")
    site.follow("restore.md#verify-the-result")
    site.verify_service(THREE)
    site.follow("save-snapshot.md#save-a-snapshot")
    site.run("n1", "raftctl del test/ --prefix; raftctl put test/later unwanted")
    site.follow("restore.md#restore-the-cluster", without="ETCD_BACKUP_URL")
    site.follow("restore.md#verify-the-result")
    site.verify_service(THREE)


def disasters(site: Site) -> None:
    """Loses two machines, then one of the recovered cluster."""
    found(site)
    site.destroy("n2 n3")
    site.boot("n2 n3")
    site.prepare("n2 n3")
    site.follow("quorum-loss.md#recover-the-cluster")
    site.verify_service(THREE)
    site.destroy("n3")
    site.boot("n4")
    site.prepare("n4")
    site.follow("replace-member.md#replace-the-machine")
    site.follow("replace-member.md#verify-the-result")
    site.verify_service("n1 n2 n4")


def tls(site: Site) -> None:
    install(site)
    site.run(THREE, """sed -i '/_FILE=/d; /CERT_AUTH/d; s/https:/http:/g' /etc/default/raftd
        rm /etc/profile.d/raftctl.sh
        systemctl enable --now --no-block raftd""")
    site.verify_service(THREE)
    site.follow("enable-tls.md#enable-tls-on-a-running-cluster")
    site.verify_service(THREE)
    site.follow("tls.md#issue-member-certificates")
    eventually(lambda: site.run(THREE, """curl -s --cacert $RAFTCTL_CACERT --cert $RAFTCTL_CERT \
        --key $RAFTCTL_KEY -w '%{certs}' $RAFTCTL_ENDPOINTS/health |
        grep -F -- "$(tail -n 3 /etc/raftd/server.crt | head -n 1)" """))
    site.verify_service(THREE)


def upgrade(site: Site) -> None:
    """Begins with the earlier programs in the packages of today."""
    previous = site.options.scratch / "previous"
    previous.mkdir()
    for package in site.options.packages.glob(PACKAGES):
        program = package.name.split("_")[0]
        tree = previous / program
        call("dpkg-deb", "--raw-extract", package, tree)
        shutil.copy(site.options.previous / program, tree / "usr/bin")
        call("sed", "-i", "/^Version:/s/$/~previous/; /^Depends:/s/)/~previous)/; /^Replaces:/d",
             tree / "DEBIAN/control")
        if program == "raftd":
            # dpkg asks about a file that both the operator and the new version have changed.
            call("sed", "-i", "1d", tree / "etc/default/raftd")
        call("dpkg-deb", "-Znone", "--build", tree, previous / package.name)
    found(site, previous)
    site.offer(THREE, site.options.packages)
    site.follow("upgrade.md#upgrade-the-members")
    site.verify_service(THREE)


def etcd(site: Site) -> None:
    """Begins with Debian's service of etcd, which has the settings of the example cluster."""
    install(site)
    for name in THREE.split() if site.options.etcd else []:
        for program in ("etcd", "etcdctl", "etcdutl"):
            site.machines[name].upload(site.options.etcd / program, "/usr/bin")
    site.run(THREE, """
        sed '/SELF_OPERATION/d; /CLUSTER_STATE/d; /COMPACTION/d; s,/raftd/,/etcd/,' \
            /etc/default/raftd > /etc/default/etcd
        sed 's/RAFTCTL/ETCDCTL/g; s,/raftd/,/etcd/,g' /etc/profile.d/raftctl.sh \
            > /etc/profile.d/etcdctl.sh
        mv -T /etc/raftd /etc/etcd
        chown -R etcd: /etc/etcd
        dpkg --purge raftd raftctl
        rm /etc/profile.d/raftctl.sh
        rm -rf /var/lib/raftd
        systemctl enable --now --no-block etcd""")
    site.verify(THREE, "etcdctl")
    site.follow("install.md#install-the-package")
    site.follow("migrate-from-etcd.md#migrate-the-cluster")
    site.follow("migrate-from-etcd.md#verify-the-result")
    site.verify_service(THREE)
    site.follow("go-back-to-etcd.md#move-the-data")
    site.run(THREE, "systemctl is-active etcd; ! systemctl is-active raftd")
    site.verify(THREE, "etcdctl")


SCENARIOS = {it.__name__: it for it in (members, restore, disasters, tls, upgrade, etcd)}


def play(options: argparse.Namespace) -> int:
    """Runs the scenarios, within the namespaces of `isolate`."""
    call("ip", "link", "add", "name", "switch", "up", "type", "bridge")
    (options.scratch / "backups").mkdir()
    unused, failed = set(read_manual(options.pages)), []
    for name in options.only or SCENARIOS:
        print(name)
        site, start = Site(options), time.monotonic()
        try:
            SCENARIOS[name](site)
            print(f"{name}: ok, {time.monotonic() - start:.0f} s")
        except Failure as failure:
            for machine in site.machines.values():
                print(machine.run("journalctl --quiet -u raftd -u etcd --lines 10"), end="")
            print(f"{name}: FAILED: {failure}")
            failed.append(name)
        site.destroy(" ".join(site.machines))
        unused -= site.followed
    if not failed and not options.only:
        failed = [f"no scenario follows {link}" for link in sorted(unused)]
    print(f"runbooks: FAILED: {', '.join(failed)}" if failed else "runbooks: ok")
    return 1 if failed else 0


def isolate(image: Path) -> int:
    """Runs this program again in namespaces whose mounts, network and processes end with it."""
    unshare = ["unshare", "--mount-proc", "--pid", "--kill-child"]
    if not image.exists():
        print(f"installing Debian in {image}", flush=True)
        subprocess.run([*unshare, "sh", HERE / "image.sh", image], check=True)
    mount = call("findmnt", "--noheadings", "--first-only", "-t", "cgroup2", "-o", "TARGET").strip()
    own = Path("/proc/self/cgroup").read_text(encoding="utf-8").split("0::")[1].strip()
    cgroup = tempfile.mkdtemp(prefix="runbooks-", dir=mount + own)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="runbooks-", dir=image.parent) as scratch:
        try:
            return subprocess.call([*unshare, "--net", sys.executable, "-u", *sys.argv,
                                    "--scratch", scratch, "--cgroup", cgroup])
        finally:
            eventually(lambda: call("find", cgroup, "-type", "d", "-delete"))


def main() -> int:
    def path(text: str) -> Path:
        return Path(text).resolve()

    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("packages", type=path, help="the folder that `cargo xtask release` built")
    add("--previous", type=path, help="directory with raftd and raftctl of the last release")
    add("--etcd", type=path, help="directory with etcd, etcdctl and etcdutl, instead of Debian's")
    add("--image", type=path, default=REPOSITORY / "target/runbooks/debian",
        help="the Debian that the machines boot; installed if it is missing")
    add("--pages", type=path, default=REPOSITORY / "docs", help="the manual")
    add("--only", nargs="+", choices=SCENARIOS, help="run only these scenarios")
    add("--verbose", action="store_true", help="print the output of each step")
    add("--scratch", type=path, help=argparse.SUPPRESS)
    add("--cgroup", type=path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("only root can boot the machines")
    if not any(options.packages.glob(PACKAGES)):
        parser.error(f"{options.packages} has no Debian packages")
    if "upgrade" in (options.only or SCENARIOS) and not options.previous:
        parser.error("the scenario upgrade needs --previous")
    return play(options) if options.scratch else isolate(options.image)


if __name__ == "__main__":
    sys.exit(main())

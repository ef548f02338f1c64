"""Real servers under `bellwether run` keep their work through a reload, a release and a stop."""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import httpx
import pytest
from testkit import DEADLINE_SECONDS, eventually, free_ports

# The work of both servers lasts until the test lets it end.
WORK = """
import os, pathlib, time

def work():
    pathlib.Path("begun").touch()
    while not os.path.exists("go"):
        time.sleep(0.02)
    return os.environ["COLOR"]
"""
WEB = f"""{WORK}
def app(request, respond):
    color = work() if request["PATH_INFO"] == "/slow" else os.environ["COLOR"]
    respond("200 OK", [])
    return [color.encode()]
"""
JOBS = f"""{WORK}
import celery

folders = dict(data_folder_in="queue", data_folder_out="queue", control_folder="control")
app = celery.Celery("server", broker="filesystem://", broker_transport_options=folders)

@app.task
def job():
    pathlib.Path("done").write_text(work())
"""


@pytest.fixture
def run(client, tmp_path, monkeypatch):
    """Starts a module of Python under `run --watch`, and returns that process and its log."""
    client.put("app/color", "red")
    monkeypatch.chdir(tmp_path)
    processes = []

    def run(source, *words):
        (tmp_path / "server.py").write_text(source)
        command = [os.environ["BELLWETHER"], "run", "app/", "--watch", "--", sys.executable, "-um", *words]
        with open("log", "w") as log:
            processes.append(subprocess.Popen(command, stdout=log, stderr=log))
        return processes[-1], (tmp_path / "log").read_text

    yield run
    (tmp_path / "go").touch()
    for process in processes:
        process.terminate()
        process.wait(DEADLINE_SECONDS)
    print((tmp_path / "log").read_text())


def test_gunicorn_finishes_a_request_during_a_reload(run, client, tmp_path):
    [port] = free_ports(1)
    process, log = run(WEB, "gunicorn", "--workers=2", f"--bind=127.0.0.1:{port}", "server:app")

    def get(path):
        return httpx.get(f"http://127.0.0.1:{port}{path}", trust_env=False, timeout=DEADLINE_SECONDS).text

    eventually(lambda: get("/") == "red", ignoring=(httpx.TransportError,))
    with ThreadPoolExecutor() as threads:
        slow = threads.submit(get, "/slow")
        eventually((tmp_path / "begun").exists)
        process.send_signal(signal.SIGHUP)
        eventually(lambda: log().count("Booting worker") >= 4)
        (tmp_path / "go").touch()
        assert slow.result() == get("/") == "red"

    client.put("app/color", "blue")
    eventually(lambda: get("/") == "blue", ignoring=(httpx.TransportError,))


@pytest.mark.parametrize("cause", ["stop", "release"])
def test_celery_finishes_its_job(run, client, tmp_path, cause):
    (tmp_path / "queue").mkdir()
    process, log = run(JOBS, "celery", "--app=server", "worker", "--concurrency=1", "--loglevel=info")
    eventually(lambda: " ready." in log())
    subprocess.run([sys.executable, "-c", "import server; server.job.delay()"], check=True)
    eventually((tmp_path / "begun").exists)

    process.terminate() if cause == "stop" else client.put("app/color", "blue")
    eventually(lambda: "Warm shutdown" in log())
    (tmp_path / "go").touch()
    eventually(lambda: process.poll() == 0 if cause == "stop" else log().count(" ready.") == 2)
    assert (tmp_path / "done").read_text() == "red"

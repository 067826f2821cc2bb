"""Is loaded before the tests of python-etcd. They allow two seconds for the start and for the end of each
member, which is too short on a busy machine and too long on an idle one. This waits for the event instead."""

import time
from unittest import mock
from urllib.request import urlopen

from etcd.tests.integration import helpers

PATIENCE_S = 120
Helper = helpers.EtcdProcessHelper
run, stop = Helper.run, Helper.stop


def wait_ready(port):
    end = time.monotonic() + PATIENCE_S
    while True:
        try:
            return urlopen(f"http://127.0.0.1:{port}/readyz", timeout=PATIENCE_S).close()
        except OSError:
            if time.monotonic() > end:
                raise
            time.sleep(0.05)


def run_until_ready(self, *arguments, **options):
    with mock.patch.object(helpers, "time"):
        run(self, *arguments, **options)
    for slot in self.processes:
        wait_ready(self.port_range_start + slot)


def stop_until_ended(self):
    for _, process in self.processes.values():
        process.kill()
        process.wait()
    with mock.patch.object(helpers, "time"):
        stop(self)


Helper.run, Helper.stop = run_until_ready, stop_until_ended

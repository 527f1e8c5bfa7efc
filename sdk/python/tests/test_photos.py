"""Runs the photo example of the Python guide in each setting. .ci/sdk-pipelines provides what it needs."""

import io
import itertools
import os
import socket
import subprocess
import sys
import tempfile
import unittest
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import pyarrow.fs
import pyarrow.parquet
from jupyter_client.manager import start_new_kernel
from PIL import Image
from test_pipeline import is_running, lines_of, wait_until

PHOTOS = 40
STAGES = """
import io, os, numpy
from PIL import Image
import weir_sdk as weir

def decode(file):
    return {"name": os.path.basename(file["path"]), "pixels": numpy.asarray(Image.open(io.BytesIO(file["bytes"])))}

class Classify:
    def __call__(self, rows):
        return [{"name": row["name"], "score": row["pixels"].mean() / 255, "user": os.getuid()} for row in rows]
"""
MAIN = """
if __name__ == "__main__":
    labels = (
        weir.read({source!r}, records="file")
        .map(decode)
        .map(Classify, batch=256, gpus=1)
        .filter(lambda row: row["score"] > 0.5)
    )
    print([row["name"] for row in labels.take(2)])
    print(labels.write("labels.parquet").run(data_dir="state", on={on!r}).lines_out)
"""
SLOW = """
import os, time, weir_sdk as weir
def slow(n):
    with open("pids", "w") as file: print(os.getpid(), os.getppid(), file=file)
    while not os.path.exists("go"): time.sleep(0.01)
    return n
weir.read(range(3)).map(slow, procs=1).write("out.txt").run()
"""


def photo(number):
    data = io.BytesIO()
    Image.new("RGB", (224, 224), "white" if number % 2 else "black").save(data, "JPEG")
    return data.getvalue()


def is_ready(url):
    with suppress(OSError), urlopen(url):
        return True


class Notebook:
    def __enter__(self):
        self.kernel, self.client = start_new_kernel()
        return self

    def __exit__(self, *_):
        self.client.stop_channels()
        self.kernel.shutdown_kernel(now=True)

    def execute(self, code, on_stderr=lambda text: None):
        """Return the reply to a cell, and its stdout."""
        stdout = []

        def handle(message):
            if message["msg_type"] == "stream":
                (stdout.append if message["content"]["name"] == "stdout" else on_stderr)(message["content"]["text"])

        return self.client.execute_interactive(code, output_hook=handle, timeout=120)["content"], "".join(stdout)


class PhotosTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.root = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        with socket.create_server(("127.0.0.1", 0)) as listener:
            address = f"127.0.0.1:{listener.getsockname()[1]}"
        os.environ.update(AWS_ACCESS_KEY_ID="tester", MINIO_ROOT_USER="tester", AWS_REGION="us-east-1")
        os.environ.update(AWS_SECRET_ACCESS_KEY="hunter2hunter2", MINIO_ROOT_PASSWORD="hunter2hunter2")
        os.environ.update(AWS_ENDPOINT_URL=f"http://{address}", AWS_EC2_METADATA_DISABLED="true")
        os.environ.update(
            MINIO_BROWSER="off", MINIO_UPDATE="off", IPYTHONDIR=str(cls.root), JUPYTER_RUNTIME_DIR=str(cls.root)
        )
        minio = subprocess.Popen(["minio", "server", "--quiet", "--address", address, cls.root / "minio"])
        cls.addClassCleanup(minio.wait)
        cls.addClassCleanup(minio.kill)
        wait_until(lambda: is_ready(f"http://{address}/minio/health/cluster"))
        store = pyarrow.fs.S3FileSystem(endpoint_override=address, scheme="http", allow_bucket_creation=True)
        store.create_dir("photos")
        (cls.root / "photos/day").mkdir(parents=True)
        for number in range(PHOTOS):
            (cls.root / f"photos/day/{number:02}.jpg").write_bytes(photo(number))
            with store.open_output_stream(f"photos/day/{number:02}.jpg") as file:
                file.write(photo(number))

    def enter_new_directory(self):
        os.chdir(tempfile.mkdtemp(dir=self.root))

    def run_script(self, main):
        Path("job.py").write_text(STAGES + main)
        return subprocess.check_output([sys.executable, "job.py"], text=True)

    def run_notebook(self, main):
        with Notebook() as notebook:
            for cell in STAGES, main:
                reply, stdout = notebook.execute(cell)
                self.assertEqual(reply["status"], "ok", reply.get("evalue"))
        return stdout

    def test_example(self):
        sources = f"{self.root}/photos/**/*.jpg", "s3://photos/**/*.jpg"
        for run, source, on in itertools.product(
            (self.run_script, self.run_notebook), sources, (None, os.environ["HOSTS"])
        ):
            with self.subTest(run=run.__name__, source=source, on=on):
                self.enter_new_directory()
                main = MAIN.format(source=source, on=on)
                self.assertEqual(run(main), f"['01.jpg', '03.jpg']\n{PHOTOS // 2}\n")
                self.assertEqual(run(main), "['01.jpg', '03.jpg']\n0\n", "the second run has had work to do")
                rows = pyarrow.parquet.read_table("labels.parquet").to_pylist()
                self.assertEqual(sorted(row["name"] for row in rows), [f"{n:02}.jpg" for n in range(1, PHOTOS, 2)])
                self.assertEqual({row["user"] == os.getuid() for row in rows}, {on is None})
                self.assertFalse([p for p in Path().rglob("*") if p.is_file() and b"hunter2" in p.read_bytes()])

    def test_notebook_shows_progress_and_stops(self):
        self.enter_new_directory()
        with Notebook() as notebook:

            def interrupt(text):
                if "slow limits the run | read 3" in text and os.path.exists("pids") and not os.path.exists("go"):
                    notebook.kernel.interrupt_kernel()
                    Path("go").touch()

            self.assertEqual(notebook.execute(SLOW, interrupt)[0].get("ename"), "KeyboardInterrupt")
            self.assertFalse(any(map(is_running, lines_of("pids"))))
            self.assertEqual(notebook.execute("print(weir.read([1]).map(slow).take(1))")[1], "[1]\n")


if __name__ == "__main__":
    unittest.main()

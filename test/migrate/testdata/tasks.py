"""Programs that know nothing but their broker's address. They note each task that is sent, and each that is done."""
import os
import signal
import sys
import time
import uuid

import celery
import pika

app = celery.Celery("tasks", broker=os.environ["URL"])
app.conf.update(task_acks_late=True, broker_transport_options={"confirm_publish": True})


def note(file, task):
    with open(os.path.join(os.environ["FOLDER"], file), "a") as notes:
        notes.write(task + "\n")


@app.task(name="work")
def work(task):
    note("done", task)


def channel():
    opened = pika.BlockingConnection(pika.URLParameters(os.environ["URL"])).channel()
    opened.queue_declare("jobs", durable=True)
    opened.confirm_delivery()
    return opened


def produce(send):
    while True:
        task = uuid.uuid4().hex
        send(task)
        note("sent", task)
        time.sleep(0.05)


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
if sys.argv[1] == "celery-consumer":
    app.worker_main(["worker", "--concurrency=1"])
elif sys.argv[1] == "celery-producer":
    produce(work.delay)
elif sys.argv[1] == "pika-producer":
    jobs = channel()
    produce(lambda task: jobs.basic_publish("", "jobs", task, pika.BasicProperties(delivery_mode=2)))
else:
    jobs = channel()
    for method, _, body in jobs.consume("jobs"):
        note("done", body.decode())
        jobs.basic_ack(method.delivery_tag)

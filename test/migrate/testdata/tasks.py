"""Celery and pika clients that are configured only with their broker's URL.

They append the ID of each task to the file "sent" when they publish it, and to "done" when they complete it.
"""
import os
import signal
import sys
import time
import uuid

import celery
import pika

app = celery.Celery("tasks", broker=os.environ["URL"])
app.conf.update(task_acks_late=True, broker_transport_options={"confirm_publish": True})


def record(file, task):
    with open(os.path.join(os.environ["RECORD_DIR"], file), "a") as records:
        records.write(task + "\n")


@app.task(name="work")
def work(task):
    record("done", task)


def open_channel():
    channel = pika.BlockingConnection(pika.URLParameters(os.environ["URL"])).channel()
    channel.queue_declare("jobs", durable=True)
    channel.confirm_delivery()
    return channel


def produce(send):
    while True:
        task = uuid.uuid4().hex
        send(task)
        record("sent", task)
        time.sleep(0.05)


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
if sys.argv[1] == "celery-consumer":
    app.worker_main(["worker", "--concurrency=1"])
elif sys.argv[1] == "celery-producer":
    produce(work.delay)
elif sys.argv[1] == "pika-producer":
    jobs = open_channel()
    produce(lambda task: jobs.basic_publish("", "jobs", task, pika.BasicProperties(delivery_mode=2)))
else:
    jobs = open_channel()
    for method, _, body in jobs.consume("jobs"):
        record("done", body.decode())
        jobs.basic_ack(method.delivery_tag)

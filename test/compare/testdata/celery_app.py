"""A Celery application with countdown tasks and retries.

    celery_app.py worker             prints "done NUMBER" for each task that has completed
    celery_app.py send COUNT DELAY   sends tasks, each with a countdown of DELAY seconds

With classic queues, the worker holds countdown tasks unacknowledged. With quorum queues, they wait in the
broker, in a chain of queues with TTLs.
"""
import os
import sys

import celery

app = celery.Celery("shop", broker=os.environ["URL"])
app.conf.update(task_acks_late=True, broker_transport_options={"confirm_publish": True})
if os.environ["QUEUE_TYPE"] == "quorum":
    app.conf.update(task_default_queue_type="quorum", task_default_exchange_type="topic")


@app.task(name="work", bind=True)
def work(self, number):
    """Two out of three tasks fail once or twice before they succeed."""
    if self.request.retries < number % 3:
        raise self.retry(countdown=3)
    os.write(1, f"done {number}\n".encode())


if sys.argv[1] == "worker":
    app.worker_main(["worker", "--concurrency=1", "--loglevel=info"])
else:
    for number in range(int(sys.argv[2])):
        work.apply_async([number], countdown=int(sys.argv[3]))

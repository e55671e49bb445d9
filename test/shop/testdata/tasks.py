"""A Celery application that sets nothing but the broker's URL."""
import os

from celery import Celery

app = Celery("tasks", broker=os.environ["AMQP_URL"])


@app.task(name="invoice")
def invoice(number):
    print(f"handled {number}")

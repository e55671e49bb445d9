"""Publishes and consumes with one protocol, and reconnects after errors.

It prints "sent ID" for each message that the broker has acknowledged, and "got ID" for each message that it
receives. It stops publishing when its standard input is closed.
"""
import itertools
import os
import sys
import threading
import time

PROTOCOL = sys.argv[1]
PORT = int(sys.argv[2])
HOST = "127.0.0.1"
USER = os.environ["USER"]
PASSWORD = os.environ["PASSWORD"]
publishing = threading.Event()
mqtt_delivered = threading.Event()
ids = (f"{PROTOCOL}-{n}" for n in itertools.count())


def report(event, id):
    os.write(1, f"{event} {id}\n".encode())


def publish(send):
    while publishing.wait():
        id = next(ids)
        send(id)
        report("sent", id)
        time.sleep(0.02)


def mqtt(name):
    import paho.mqtt.client as paho

    transport = "websockets" if PROTOCOL == "web_mqtt" else "tcp"
    client = paho.Client(f"{PROTOCOL}-{name}", clean_session=False, transport=transport)
    client.ws_set_options("/ws")
    client.username_pw_set(USER, PASSWORD)
    client.reconnect_delay_set(1, 1)
    client.connect(HOST, PORT, keepalive=5)
    return client


def mqtt_consumer():
    def on_message(_client, _userdata, message):
        mqtt_delivered.set()
        report("got", message.payload.decode())

    client = mqtt("consumer")
    client.on_connect = lambda *_: client.subscribe(PROTOCOL, qos=1)
    client.on_subscribe = lambda *_: ready.set()
    client.on_message = on_message
    client.loop_forever()


def mqtt_producer():
    client = mqtt("producer")
    client.loop_start()

    def send(id):
        sent = client.publish(PROTOCOL, id, qos=1)
        sent.wait_for_publish(5)
        if not sent.is_published():
            raise TimeoutError("no PUBACK")

    try:
        # The consumer's node confirms a subscription before the other nodes have necessarily applied it. Until
        # the producer's node has, it acknowledges messages and discards them as unroutable.
        while not mqtt_delivered.wait(0.02):
            send("probe")
        publish(send)
    finally:
        client.disconnect()


def stomp_connection(**callbacks):
    import stomp

    connection = stomp.Connection12([(HOST, PORT)], vhost="/")
    listener = stomp.ConnectionListener()
    vars(listener).update(callbacks)
    connection.set_listener("", listener)
    connection.connect(USER, PASSWORD, wait=True)
    return connection


def stomp_consumer():
    def on_message(frame):
        report("got", frame.body)
        connection.ack(frame.headers["ack"])

    connection = stomp_connection(on_message=on_message)
    connection.subscribe("/amq/queue/stomp", "1", ack="client-individual", headers={"prefetch-count": 100})
    ready.set()
    while connection.is_connected():
        time.sleep(0.1)


def stomp_producer():
    receipts = threading.Semaphore(0)
    connection = stomp_connection(on_receipt=lambda _: receipts.release())

    def send(id):
        connection.send("/amq/queue/stomp", id, headers={"persistent": "true", "receipt": id})
        if not receipts.acquire(timeout=5):
            raise TimeoutError("no receipt")

    publish(send)


def amqp10_connection():
    from proton.utils import BlockingConnection

    return BlockingConnection(f"{HOST}:{PORT}", timeout=5, user=USER, password=PASSWORD, allow_insecure_mechs=True)


def amqp10_consumer():
    receiver = amqp10_connection().create_receiver("/queues/amqp10", credit=100)
    ready.set()
    while True:
        report("got", receiver.receive().body)
        receiver.accept()


def amqp10_producer():
    from proton import Message

    sender = amqp10_connection().create_sender("/queues/amqp10")
    publish(lambda id: sender.send(Message(id, durable=True)))


def retry_forever(work):
    while True:
        try:
            work()
        except Exception as error:
            print(work.__name__, repr(error), file=sys.stderr)
        time.sleep(0.2)


ready = threading.Event()
for role in "consumer", "producer":
    work = globals()[PROTOCOL.removeprefix("web_") + "_" + role]
    threading.Thread(target=retry_forever, args=[work], daemon=True).start()
ready.wait()
publishing.set()
sys.stdin.read()
publishing.clear()
threading.Event().wait()

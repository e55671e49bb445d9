"""Publishes or consumes messages with priorities. Unlike amqp091-go, pika distinguishes priority 0 from none.

    priorities.py publish EXCHANGE KEY NUMBER...
    priorities.py consume QUEUE        prints each message as a line of JSON
"""
import json
import os
import sys

import pika

PRIORITIES = [0, None, 3, 9, 0]

connection = pika.BlockingConnection(pika.URLParameters(os.environ["URL"]))
channel = connection.channel()
if sys.argv[1] == "publish":
    channel.confirm_delivery()
    for number in sys.argv[4:]:
        properties = pika.BasicProperties(delivery_mode=2, priority=PRIORITIES[int(number) % len(PRIORITIES)])
        channel.basic_publish(sys.argv[2], sys.argv[3], number + "\n", properties, mandatory=True)
    connection.close()
else:
    for method, properties, body in channel.consume(sys.argv[2]):
        fields = {"exchange": method.exchange, "routing key": method.routing_key, "body": body.decode()}
        for name, value in vars(properties).items():
            if name != "headers" and value is not None:
                fields[name] = repr(value)
        for name, value in (properties.headers or {}).items():
            fields["header " + name] = repr(value)
        channel.basic_ack(method.delivery_tag)
        print(json.dumps(fields), flush=True)

# These definitions exactly match the tutorial's setup_quorum_queues.py, so that the script can still be
# run.
exchanges:
  - name: ha_exchange
    vhost: /
    type: direct

queues:
  - name: ha_queue
    vhost: /
    arguments:
      x-queue-type: quorum
      x-quorum-initial-group-size: 3
      x-max-length: 10000
      x-overflow: reject-publish

bindings:
  - source: ha_exchange
    vhost: /
    destination: ha_queue
    routing_key: ha_route

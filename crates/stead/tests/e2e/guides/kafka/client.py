"""The client with librdkafka. load.rs describes its arguments and its output."""
import itertools
import os
import sys
import time
from collections.abc import Iterator

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

PLAIN = "librdkafka-plain"
PAIRS = "librdkafka-pairs"
TIMEOUT_SECONDS = 60
LOGIN = {
    "bootstrap.servers": os.environ["SERVERS"], "security.protocol": "SASL_SSL", "ssl.ca.pem": os.environ["CA"],
    "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "app", "sasl.password": os.environ["PASSWORD"],
    "socket.timeout.ms": 10000, "log_level": 0,
}


def write_until_error(numbers: Iterator[int]) -> None:
    plain = Producer({**LOGIN, "enable.idempotence": True, "message.timeout.ms": TIMEOUT_SECONDS * 1000})
    pairs = Producer({**LOGIN, "transactional.id": "librdkafka"})
    pairs.init_transactions(TIMEOUT_SECONDS)
    errors: list[KafkaError | None] = []
    for number in numbers:
        plain.produce(PLAIN, f"{number} {'x' * 10000}", str(number), on_delivery=lambda error, _: errors.append(error))
        plain.flush()
        if error := errors.pop():
            raise KafkaException(error)
        print("acknowledged", number, flush=True)
        pairs.begin_transaction()
        pairs.produce(PAIRS, str(number), f"a{number}")
        pairs.produce(PAIRS, str(number), f"b{number}")
        if number % 4 == 0:
            pairs.flush()
            print("aborted", number, flush=True)
            pairs.abort_transaction(TIMEOUT_SECONDS)
        else:
            pairs.commit_transaction(TIMEOUT_SECONDS)
            print("committed", number, flush=True)
        time.sleep(0.2)


def write(first: int) -> None:
    numbers = itertools.count(first + 1)
    while True:
        try:
            write_until_error(numbers)
        except KafkaException as error:
            print("librdkafka:", error, file=sys.stderr)
            time.sleep(1)


def read(group: str) -> None:
    consumer = Consumer({**LOGIN, "group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False,
                         "isolation.level": "read_committed", "enable.partition.eof": True})
    topics = consumer.list_topics(timeout=TIMEOUT_SECONDS).topics
    unread = {(topic, partition) for topic in (PLAIN, PAIRS) for partition in topics[topic].partitions}
    offsets = {}
    consumer.subscribe([PLAIN, PAIRS])
    while unread:
        message = consumer.poll()
        partition = (message.topic(), message.partition())
        if not message.error():
            print("plain" if message.topic() == PLAIN else "pair", message.value().split()[0].decode())
            offsets[partition] = message.offset() + 1
        elif message.error().code() == KafkaError._PARTITION_EOF:
            unread.discard(partition)
    if offsets:
        consumer.commit(offsets=[TopicPartition(*key, offset) for key, offset in offsets.items()], asynchronous=False)
    consumer.close()


if sys.argv[1] == "write":
    write(int(sys.argv[2]))
else:
    read(sys.argv[2])

// kafkajs with transactions, driven by lines of JSON; suites/transactions.py describes the commands.
'use strict'

const { randomUUID } = require('node:crypto')
const readline = require('node:readline')
const { Kafka, logLevel } = require('kafkajs')

function logCreator() {
  return ({ log }) => process.stderr.write(`${log.message} ${log.error || ''}\n`)
}

const kafka = new Kafka({ brokers: [process.argv[2]], logLevel: logLevel.WARN, logCreator })
const producers = new Map()
const transactions = new Map()

async function open({ id, timeout_ms }) {
  const options = { transactionalId: id, transactionTimeout: timeout_ms, idempotent: true, maxInFlightRequests: 1 }
  const producer = kafka.producer(options)
  await producer.connect()
  return producer
}

// Returns the first `count` messages of a partition, from `offset` or else from the group's offset.
async function consume({ group, topic, partition, offset, count }, readUncommitted) {
  const consumer = kafka.consumer({ groupId: group ?? randomUUID(), readUncommitted, maxWaitTimeInMs: 100 })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  const messages = []
  await new Promise((resolve, reject) => {
    const eachMessage = async found => {
      if (found.partition === (partition ?? 0) && messages.push(found.message) === count) resolve()
    }
    consumer.run({ autoCommit: false, eachMessage }).catch(reject)
    if (offset) consumer.seek({ topic, partition, offset: `${offset}` })
  })
  await consumer.disconnect()
  return messages.slice(0, count)
}

const commands = {
  async open(words) {
    producers.set(words.producer, await open(words))
  },
  async begin({ producer }) {
    transactions.set(producer, await producers.get(producer).transaction())
  },
  async send({ producer, topic, partitions, value }) {
    const messages = Array.from({ length: partitions }, (_, partition) => ({ partition, value }))
    await transactions.get(producer).send({ topic, messages })
  },
  commit: ({ producer }) => transactions.get(producer).commit(),
  abort: ({ producer }) => transactions.get(producer).abort(),
  async read(words) {
    const messages = await consume(words, !words.committed)
    return messages.map(({ offset, value }) => [Number(offset), value.toString()])
  },
  async transform(words) {
    const producer = await open(words)
    const transaction = await producer.transaction()
    const messages = await consume(words, false)
    await transaction.send({ topic: words.output, messages: messages.map(({ value }) => ({ value })) })
    const partitions = [{ partition: 0, offset: `${Number(messages.at(-1).offset) + 1}` }]
    await transaction.sendOffsets({ consumerGroupId: words.group, topics: [{ topic: words.topic, partitions }] })
    await (words.committed ? transaction.commit() : transaction.abort())
    await producer.disconnect()
    return messages.map(({ value }) => value.toString())
  },
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const words = JSON.parse(line)
    const response = await commands[words.do](words).then(
      ok => ({ ok }),
      error => ({ error: `${error.type ?? error.cause?.type} ${error}` }),
    )
    console.log(JSON.stringify(response))
  }
  process.exit(0)
}

main()

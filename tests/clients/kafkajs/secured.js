// kafkajs over TLS and SASL. suites/security.py describes the job, which is the only argument.
'use strict'

const { readFileSync } = require('fs')
const { Kafka, logLevel } = require('kafkajs')

const job = JSON.parse(process.argv[2])
const { topic, values } = job
const identity = job.certificate ? { cert: readFileSync(job.certificate), key: readFileSync(job.key) } : {}
const kafka = new Kafka({
  brokers: [job.bootstrap],
  ssl: { ca: readFileSync(job.ca), ...identity },
  sasl: job.mechanism ? { mechanism: job.mechanism, username: job.user, password: job.password } : undefined,
  logLevel: logLevel.NOTHING,
})

async function main() {
  const producer = kafka.producer()
  await producer.connect()
  await producer.send({ topic, messages: values.map(value => ({ value })) })
  await producer.disconnect()

  const consumer = kafka.consumer({ groupId: job.group, maxWaitTimeInMs: 200 })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ message }) => {
      console.log(message.value.toString())
      if (Number(message.offset) === values.length - 1) resolve()
    }
    consumer.run({ autoCommit: false, eachMessage }).catch(reject)
  })
  await consumer.commitOffsets([{ topic, partition: 0, offset: `${values.length}` }])
  await consumer.disconnect()
}

main().catch(error => {
  console.error(error)
  process.exit(1)
})

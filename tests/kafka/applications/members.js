// A producer, and two members of a group, with kafkajs. Arguments: servers, group. It prints what Members.java prints.
const readline = require('node:readline')
const { Kafka, Partitioners } = require('kafkajs')

const [servers, groupId] = process.argv.slice(2)
const topic = 'numbers'
const logCreator = () => entry => console.error(JSON.stringify(entry.log))
const kafka = new Kafka({ brokers: servers.split(','), logCreator })

function end(error) {
  console.error(error)
  console.log(`error ${error}`)
  process.exit(1)
}

async function consume(name) {
  const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 500 })
  const on = (event, handle) => consumer.on(consumer.events[event], ({ payload }) => handle(payload))
  // After an error that it can retry, kafkajs reports a crash and starts the consumer again.
  on('CRASH', ({ error, restart }) => restart || end(error))
  on('GROUP_JOIN', ({ memberAssignment }) => console.log(`has ${name} ${memberAssignment[topic]?.length ?? 0}`))
  on('COMMIT_OFFSETS', ({ topics }) => {
    for (const { partition, offset } of topics.flatMap(one => one.partitions)) console.log(`committed ${partition} ${offset}`)
  })
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({
    eachMessage: async ({ partition, message }) => console.log(`read ${partition} ${message.offset} ${message.value}`),
  })
}

async function produce() {
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1, createPartitioner: Partitioners.DefaultPartitioner })
  await producer.connect()
  for await (const number of readline.createInterface({ input: process.stdin })) {
    const [at] = await producer.send({ topic, messages: [{ key: number, value: number }] })
    console.log(`acknowledged ${at.partition} ${at.baseOffset} ${number}`)
  }
  process.exit(0)
}

Promise.all([consume('a'), consume('b'), produce()]).catch(end)

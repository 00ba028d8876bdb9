// A producer, and two members of a group, with kafkajs. Arguments: servers, group. It prints what Members.java prints.
const readline = require('node:readline')
const { setTimeout } = require('node:timers/promises')
const { Kafka, Partitioners } = require('kafkajs')

const [servers, groupId] = process.argv.slice(2)
const topic = 'numbers'
const partitions = 6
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
  const waiting = []
  readline.createInterface({ input: process.stdin }).on('line', line => waiting.push(line)).on('close', process.exit)
  // Each request takes all numbers that wait, so that the producer catches up after a fault.
  for (let partition = 0; ; partition = (partition + 1) % partitions) {
    while (waiting.length === 0) await setTimeout(5)
    const numbers = waiting.splice(0)
    const [{ baseOffset }] = await producer.send({ topic, messages: numbers.map(value => ({ partition, value })) })
    numbers.forEach((number, index) => console.log(`acknowledged ${partition} ${Number(baseOffset) + index} ${number}`))
  }
}

Promise.all([consume('a'), consume('b'), produce()]).catch(end)

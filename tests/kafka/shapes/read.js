// The readers for Node.js. Each is the member of a group.
const [client, servers, limit, ...topics] = process.argv.slice(2)
const groupId = `${client}-${limit}`

async function kafkajs() {
  const { Kafka } = require('kafkajs')
  const consumer = new Kafka({ brokers: [servers] }).consumer({ groupId, maxBytesPerPartition: Number(limit), maxWaitTimeInMs: 500 })
  await consumer.connect()
  await consumer.subscribe({ topics, fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => console.log(`${message.value}`) })
}

async function platformatic() {
  const { Consumer, Producer } = await import(require.resolve('@platformatic/kafka'))
  const options = { clientId: client, bootstrapBrokers: [servers] }
  const messages = [{ topic: 'written', value: Buffer.from(groupId) }]
  await new Producer({ ...options, idempotent: true }).send({ messages })
  const consumer = new Consumer({ ...options, groupId, maxBytes: Number(limit), maxWaitTime: 500 })
  for await (const record of await consumer.consume({ topics, mode: 'earliest' })) console.log(`${record.value}`)
}

({ kafkajs, platformatic })[client]()

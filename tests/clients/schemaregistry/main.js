// Confluent's serializers for JavaScript. serializers.py describes the commands.
const readline = require('readline')
const { createFileRegistry, fromBinary, fromJson, toJson } = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')
const sr = require('@confluentinc/schemaregistry')

const SERIALIZERS = { AVRO: sr.AvroSerializer, JSON: sr.JsonSerializer, PROTOBUF: sr.ProtobufSerializer }
const DESERIALIZERS = { AVRO: sr.AvroDeserializer, JSON: sr.JsonDeserializer, PROTOBUF: sr.ProtobufDeserializer }

// Each command has a new client, so that no cache stands in for the registry.
const connect = () => new sr.SchemaRegistryClient({ baseURLs: [process.argv[2]] })
const bytes = text => Buffer.from(text, 'base64')

// As in this library's generated code, every field gets a JSON name, which the serializer then sends.
function descriptors(serializer) {
  const set = fromBinary(FileDescriptorSetSchema, bytes(serializer.descriptors))
  const addNames = message => {
    for (const field of message.field) field.jsonName = field.name
    message.nestedType.forEach(addNames)
  }
  set.file.flatMap(file => file.messageType).forEach(addNames)
  return createFileRegistry(set)
}

// The Avro and JSON serializers take no schema: they infer one from the value, or use a registered one.
async function schemaId(client, topic, { format, text, references, register }) {
  const resolve = (subject, info) => (register ? client.register(subject, info, false) : client.getId(subject, info, false))
  const versions = []
  for (const { name, subject, text: schema } of references) {
    const info = { schemaType: format, schema }
    await resolve(subject, info)
    versions.push({ name, subject, version: await client.getVersion(subject, info, false) })
  }
  return resolve(`${topic}-value`, { schemaType: format, schema: text, references: versions })
}

const commands = {
  async serialize({ topic, serializer, value }) {
    const client = connect()
    const config = { validate: true, schemaIdSerializer: serializer.header ? sr.HeaderSchemaIdSerializer : undefined }
    let message = JSON.parse(value)
    if (serializer.format === 'PROTOBUF') {
      config.registry = descriptors(serializer)
      message = fromJson(config.registry.getMessage(serializer.message), message)
    }
    if (serializer.format === 'PROTOBUF' || !serializer.text) {
      config.autoRegisterSchemas = serializer.register
    } else {
      config.useSchemaId = await schemaId(client, topic, serializer)
    }
    const headers = {}
    const data = await new SERIALIZERS[serializer.format](client, sr.SerdeType.VALUE, config).serialize(topic, message, headers)
    return [null, data.toString('base64'), Object.entries(headers).map(([name, id]) => [name, id.toString('base64')]), 0]
  },

  async deserialize({ topic, serializer, records: [[, value, headers]] }) {
    const deserializer = new DESERIALIZERS[serializer.format](connect(), sr.SerdeType.VALUE, { validate: true })
    const byName = Object.fromEntries(headers.map(([name, data]) => [name, bytes(data)]))
    const message = await deserializer.deserialize(topic, bytes(value), byName)
    if (serializer.format !== 'PROTOBUF') return message
    return toJson(deserializer.fileRegistry.getMessage(message.$typeName), message, { useProtoFieldName: true })
  },
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const asked = JSON.parse(line)
    const answer = await commands[asked.do](asked).then(ok => ({ ok }), error => ({ error: `${error.stack}` }))
    process.stdout.write(`${JSON.stringify(answer)}\n`)
  }
}

main()

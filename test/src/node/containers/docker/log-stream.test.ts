import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { parseDockerLog } from '#node/containers/docker/log-stream.ts'

const first = '2026-01-01T00:00:00.000000001Z'
const second = '2026-01-01T00:00:00.000000002Z'
const full = 'x'.repeat(16_384)

type Message = readonly [at: string, text: string]

/** Asserts that the engine's stream of `messages` is parsed back, at several chunk sizes. */
async function assertParsed(messages: readonly Message[], attributes = ''): Promise<void> {
  const bytes = Buffer.from(messages.map(([at, text]) => `${at} ${attributes} ${text}`).join(''))
  for (const size of bytes.length > 1e6 ? [65_536] : [23, 4096, bytes.length]) {
    const chunks = Array.from({ length: Math.ceil(bytes.length / size) }, (_, index) =>
      bytes.subarray(index * size, (index + 1) * size),
    )
    const parsed: Message[] = []
    for await (const line of parseDockerLog(Readable.from(chunks), true)) {
      assert.equal(line.attributes, attributes)
      parsed.push([line.at, Buffer.from(line.text).toString()])
    }
    assert.deepEqual(parsed, messages)
  }
}

function frame(stream: number, text: string): Buffer {
  const head = Buffer.from([stream, 0, 0, 0, 0, 0, 0, 0])
  head.writeUInt32BE(text.length, 4)
  return Buffer.concat([head, Buffer.from(text)])
}

test('parses framed and terminal logs that arrive byte by byte', async () => {
  const at = first
  const framed = Buffer.concat([
    frame(1, `${at}  one word\n`),
    frame(2, `${at} color=red,size=1 two\n`),
    frame(1, `${at}  no end`),
  ])
  const read = async (bytes: Buffer, isTerminal: boolean): Promise<string[]> => {
    const chunks = Readable.from([...bytes].map((byte) => Buffer.from([byte])))
    const found: string[] = []
    for await (const line of parseDockerLog(chunks, isTerminal)) {
      found.push(`${line.at === at} ${line.stream} <${line.attributes}> ${line.text.toString()}`)
    }
    return found
  }
  assert.deepEqual(await read(framed, false), [
    'true stdout <> one word\n',
    'true stderr <color=red,size=1> two\n',
    'true stdout <> no end',
  ])
  assert.deepEqual(await read(Buffer.from(`${at}  one\r\n${at}  two\r\n${at}  no end`), true), [
    'true stdout <> one\r\n',
    'true stdout <> two\r\n',
    'true stdout <> no end',
  ])
  await assert.rejects(read(Buffer.from([1, 0, 0, 0, 255, 255, 255, 255]), false), /too long/)
})

test('removes the repeated prefixes within a long terminal line', async () => {
  for (const attributes of ['', 'a=b']) {
    await assertParsed(
      [
        [first, full],
        [first, full],
        [first, 'x\r\n'],
        [second, 'end'],
      ],
      attributes,
    )
  }
})

test('a message may end before the CR or before the LF', async () => {
  await assertParsed([
    [first, full],
    [first, '\r\n'],
    [second, `${full.slice(1)}\r`],
    [second, '\n'],
  ])
})

test('a message may have grown by replacement characters', async () => {
  await assertParsed([
    [first, '\uFFFD'.repeat(16_384)],
    [first, 'x\r\n'],
  ])
})

test('the length of a line is not limited', async () => {
  await assertParsed([...Array.from({ length: 80 }, (): Message => [first, full]), [first, '\r\n']])
})

test('a long line may lack its LF, as with the local driver of Engine 20.10', async () => {
  await assertParsed([
    [first, full],
    [first, 'x\r'],
    [second, 'next\r\n'],
  ])
  await assertParsed([
    [first, `${full.slice(1)}\r`],
    [first, ''],
    [second, 'next\r\n'],
  ])
})

test("timestamps in the program's output are kept", async () => {
  const printed = '2025-05-05T05:05:05.000000005Z  '
  await assertParsed([
    [first, `${printed}a\r${printed}b\r\n`],
    [second, full],
    [second, `x ${printed}c\r\n`],
  ])
})

test("the engine's error ends a log as an error, and is no line of it", async () => {
  const line = `${first}  a\n`
  const error = 'Error grabbing logs: unexpected EOF\n'
  for (const [chunks, isTerminal] of [
    [[frame(1, line), frame(3, error)], false],
    [[Buffer.from(line + error)], true],
  ] as const) {
    const lines = parseDockerLog(Readable.from(chunks), isTerminal)
    assert.equal((await lines.next()).value?.at, first)
    await assert.rejects(lines.next(), (it) => describeFault(it) === 'unexpected EOF')
  }
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeLogFrame, LogFrameDecoder, type LogFrame } from '#model/formats/log-frames.ts'

const messages = [
  ['stdout', 'one'],
  ['stderr', ''],
  ['stderr', 'x'.repeat(300)],
  ['stdout', 'two'],
] as const
const bytes = Buffer.concat(
  messages.map(([stream, text]) => encodeLogFrame(stream, Buffer.from(text))),
)

const textOf = ({ stream, message }: LogFrame) => [stream, String(Buffer.from(message))] as const

const chunksOf = (size: number): Buffer[] =>
  Array.from({ length: Math.ceil(bytes.length / size) }, (_, at) =>
    bytes.subarray(at * size, (at + 1) * size),
  )

test('frames and their pieces are the same wherever the chunks end', () => {
  for (const size of [1, 3, 8, 11, 19, 100, bytes.length]) {
    const whole = new LogFrameDecoder()
    const frames = chunksOf(size).flatMap((chunk) => [...whole.decode(chunk)])
    assert.deepEqual(frames.map(textOf), messages)

    const partial = new LogFrameDecoder()
    const outputs = { stdout: '', stderr: '' }
    const pieces = chunksOf(size).flatMap((chunk) => [...partial.decodePieces(chunk)])
    for (const [stream, text] of pieces.map(textOf)) outputs[stream] += text
    assert.deepEqual(outputs, { stdout: 'onetwo', stderr: 'x'.repeat(300) })
  }
})

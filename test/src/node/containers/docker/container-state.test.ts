import assert from 'node:assert/strict'
import { test } from 'node:test'
import { lastLineOfLog } from '#node/containers/docker/container-state.ts'

const line = (stream: 'stdout' | 'stderr', text: string) => ({
  at: '',
  stream,
  attributes: '',
  text: Buffer.from(text),
})

test('takes the last line of a log from stderr, if there is one', () => {
  assert.equal(lastLineOfLog([line('stdout', 'one\n'), line('stdout', 'two\r\n')]), 'two')
  assert.equal(lastLineOfLog([line('stderr', 'why\n'), line('stdout', 'done\n')]), 'why')
  assert.equal(lastLineOfLog([]), null)
})

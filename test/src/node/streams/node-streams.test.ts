import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { createHash, randomBytes } from 'node:crypto'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { copyFault } from '#node/copy/programs.ts'
import { StreamRefusedError } from '#node/streams/node-streams.ts'
import { openPipe, serveProgram } from '#node/streams/pipe.ts'
import { StreamNetwork } from '#test/support/fakes/node-streams.ts'

const one = nodeId('one')
const two = nodeId('two')
const { signal } = new AbortController()

test('the pipe program reaches a program on another node, and passes the end of its input', async () => {
  using network = new StreamNetwork()
  const client = await network.add(one)
  const server = await network.add(two)
  const requests: unknown[] = []
  server.serve('sum', async ({ peer, params }) => {
    requests.push({ peer, params })
    return (stream) => void serveProgram(stream, 'sha256sum', [])
  })
  await using pipe = await openPipe((args) => client.open(two, 'sum', { a: args.join() }, signal))
  const child = spawn('sh', ['-c', `${pipe.command} x 'y &z'`])
  const data = randomBytes(4 * 1024 * 1024)
  child.stdin.end(data)
  assert.equal(await text(child.stdout), `${createHash('sha256').update(data).digest('hex')}  -\n`)
  assert.deepEqual(requests, [{ peer: one, params: { a: 'x,y &z' } }])
})

test('a handler refuses with its reason, and a removed node reaches no handler', async () => {
  using network = new StreamNetwork()
  const client = await network.add(one)
  const server = await network.add(two)
  server.serve('sum', () => Promise.reject(new Error('not yours')))
  const open = (service: string) => client.open(two, service, {}, signal)
  await assert.rejects(open('sum'), new StreamRefusedError('not yours'))
  server.serve('copy', () => Promise.reject(copyFault('in use', 'stop it')))
  await assert.rejects(open('copy'), new StreamRefusedError('in use (try: stop it)'))
  await assert.rejects(open('other'), /does not serve/)
  network.members.delete(one)
  await assert.rejects(open('sum'), /not a member/)
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { maxClientWaitMs } from '#node/agent/one-off-client.ts'
import type { CreatedAccess } from '#node/containers/task-access.ts'
import { FakeEngine } from '#test/support/fakes/fake-engine.ts'
import { startAgent, type AgentFixture } from './agent-fixture.ts'

const oneOff = { IngressPorts: [], OneOff: { ServiceID: 's0', ServiceName: 'web', Slot: 1 } }
const spec = { Cmd: ['sh'], Env: [], User: '', WorkingDir: '', AttachStdin: true, Terminal: null }

async function startOneOff(): Promise<AgentFixture> {
  const access = { attach: () => Promise.resolve({}) } as unknown as CreatedAccess
  const engine = Object.assign(new FakeEngine(), { accessCreated: () => Promise.resolve(access) })
  const fixture = await startAgent(engine)
  await fixture.assign('t1', oneOff)
  return fixture
}

async function attach(fixture: AgentFixture): Promise<AbortController> {
  const client = new AbortController()
  const access = await fixture.agent.openOneOff('t1', client.signal)
  await fixture.clock.run(2 * maxClientWaitMs)
  assert.equal(fixture.task('t1')?.state, 'ready')
  await access.exec(spec, client.signal)
  await fixture.flush()
  assert.equal(fixture.task('t1')?.state, 'running')
  return client
}

test('a one-off starts when its only client attaches, and stops when that leaves', async () => {
  const fixture = await startOneOff()
  const client = await attach(fixture)
  await assert.rejects(fixture.agent.openOneOff('t1', client.signal))
  client.abort()
  await fixture.flush()
  assert.equal(fixture.task('t1')?.state, 'shutdown')
})

test('a one-off without a client never starts', async () => {
  const fixture = await startOneOff()
  await fixture.clock.run(maxClientWaitMs)
  assert.equal(fixture.task('t1')?.state, 'shutdown')
  assert.ok(!fixture.states.includes('starting'))
})

test('a new daemon stops a one-off, whose session has ended with the former daemon', async () => {
  const former = await startOneOff()
  await attach(former)
  await former.agent.stop()
  const fixture = await startAgent(former.engine)
  await fixture.assign('t1', { ...oneOff, Status: { Timestamp: '', State: 'running' } })
  assert.equal(fixture.task('t1')?.state, 'shutdown')
})

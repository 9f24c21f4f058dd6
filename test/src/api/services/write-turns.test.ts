import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { startApi } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const TaskTemplate = { ContainerSpec: { Image: 'x' }, Networks: [{ Target: 'proxy' }] }

test('32 clients that create services on one network all succeed, each with one proposal', async (t) => {
  await using api = await startApi()
  await api.call('POST', '/networks/create', { Name: 'proxy', Driver: 'overlay' })
  const propose = api.mesh.propose.bind(api.mesh)
  // A commit takes time, in which the other clients read the same version of the network.
  const { mock } = t.mock.method(api.mesh, 'propose', (...args: Parameters<typeof propose>) =>
    sleep(5).then(() => propose(...args)),
  )

  const replies = await Promise.all(
    Array.from({ length: 32 }, (_, at) =>
      api.call('POST', '/services/create', { Name: `s${at}`, TaskTemplate }),
    ),
  )
  assert.deepEqual(new Set(replies.map(({ status }) => status)), new Set([201]))
  assert.equal(mock.callCount(), 32)
})

test('writes do not wait for each other while there is no leader', async (t) => {
  await using api = await startApi({ clock: new FakeClock() })
  const election = Promise.withResolvers<void>()
  const { mock } = t.mock.method(api.mesh, 'barrier', () => election.promise)
  t.mock.method(api.mesh, 'leader', () => ({ leader: null, isSelf: false, term: 1 }))

  const replies = ['a', 'b', 'c'].map((Name) =>
    api.call('POST', '/services/create', { Name, TaskTemplate }),
  )
  await waitFor('all writes wait for the leader', () => mock.callCount() === 3)
  election.resolve()
  await Promise.all(replies)
})

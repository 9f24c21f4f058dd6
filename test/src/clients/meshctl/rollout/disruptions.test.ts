// What a command that has updated a service says about the responses that its drain has cut off.
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { toJson } from '#model/catalog-object.ts'
import { servicesOf } from '#model/service.ts'
import { tasksOf } from '#model/task.ts'
import type { Disruption } from '#model/traffic/disruption.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

/**
 * Deploys and updates a stack, and returns the output of the update.
 *
 * @param figuresAt - Returns the figures of the ingress for the given request, counted from 0.
 * @param stoppingPolls - The number of requests during which an old task is still running.
 */
async function update(
  t: TestContext,
  figuresAt: (poll: number) => Partial<Disruption>,
  stoppingPolls = 0,
): Promise<{ out: string; err: string; polls: number }> {
  let polls = 0
  const recentDisruptions = (): Disruption[] => {
    const { catalog } = server.mesh.view()
    const ref = { kind: 'task', id: 'old' } as const
    const [task] = tasksOf(catalog)
    if (polls === 0 && stoppingPolls > 0) {
      const body = toJson({ ...task?.body, DesiredState: 'shutdown' })
      server.mesh.apply([{ kind: 'create', object: { ...ref, claims: [], body } }])
    } else if (polls === stoppingPolls && polls > 0) {
      server.mesh.apply([{ kind: 'delete', ref, ifVersion: null }])
    }
    const none = {
      CutResponses: 0,
      ClosedStreams: 0,
      DrainingResponses: 0,
      BegunWaits: 0,
      EndedWaits: 0,
      LongestWaitMs: 0,
      FailedRequests: 0,
    }
    return [{ ServiceID: servicesOf(catalog)[0]?.id ?? '', ...none, ...figuresAt(polls++) }]
  }
  const server = await startApi({ recentDisruptions }, { nodes: ['n1'] })
  t.after(() => server[Symbol.asyncDispose]())

  const deploy = (image: string) => {
    const input = JSON.stringify({ services: { web: { image } } })
    const args = 'stack deploy --timeout 20s --resolve-image never -c - s'.split(' ')
    return meshctl(server.socketPath, args, { hasVirtualTime: true, input })
  }
  await deploy('i:1')
  const { code, out, err } = await deploy('i:2')
  assert.equal(code, 0, err)
  return { out, err, polls }
}

test('a deploy counts the responses that were cut off, and names mesh.drain', async (t) => {
  const { out, err, polls } = await update(t, () => ({ CutResponses: 2, ClosedStreams: 1 }))
  assert.match(err, /^warning: s_web: the drain cut off 2 responses; .*mesh\.drain/m)
  assert.match(out, /^s_web: closed 1 stream /m)
  assert.equal(polls, 1)
})

test('it waits for the responses of an old task, and says nothing if they finish', async (t) => {
  const { out, err } = await update(t, (poll) => ({ DrainingResponses: poll < 32 ? 1 : 0 }), 30)
  assert.equal(out.match(/waiting for the responses of the old tasks of s_web/g)?.length, 1)
  assert.doesNotMatch(out + err, /cut off|still sending/)
})

test('a response that outlives its task counts as cut off', async (t) => {
  const { err } = await update(t, () => ({ DrainingResponses: 1 }), 3)
  assert.match(err, /the drain cut off 1 response;/)
})

test('it waits for an old task only for a limited time', async (t) => {
  const { out, err } = await update(t, () => ({ DrainingResponses: 1 }), Infinity)
  assert.match(out, /s_web: old tasks are still sending 1 response\n/)
  assert.doesNotMatch(err, /cut off/)
})

test('a deploy says how long requests have waited, once their ingresses have reported that', async (t) => {
  const ended = { EndedWaits: 12, LongestWaitMs: 4210 }
  const { out } = await update(t, (poll) => ({ BegunWaits: 12, ...(poll > 1 && ended) }))
  assert.match(out, /^s_web: 12 requests waited for a task, for up to 4\.3 s$/m)
})

test('it counts the requests of a queue whose release takes long', async (t) => {
  const { out } = await update(t, (poll) => {
    const EndedWaits = Math.min(3000, 100 * poll)
    return { BegunWaits: 3000, EndedWaits, LongestWaitMs: EndedWaits }
  })
  assert.match(out, /^s_web: 3000 requests waited for a task, for up to 3\.0 s$/m)
})

test('a deploy warns of failed requests, and of what a longer drain costs those that wait', async (t) => {
  const figures = { BegunWaits: 3, EndedWaits: 3, FailedRequests: 40, CutResponses: 1 }
  const { err } = await update(t, () => figures)
  assert.match(err, /^warning: s_web: 40 requests failed because no task was ready$/m)
  assert.match(err, /mesh\.drain=20s; new requests wait during that drain/)
})

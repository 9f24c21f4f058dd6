import assert from 'node:assert/strict'
import { PassThrough } from 'node:stream'
import { test } from 'node:test'
import type { Json } from '#mesh/base/json.ts'
import { silentLog } from '#mesh/base/log.ts'
import { edgeId, edgeObject } from '#model/cluster/edge.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import type { DockerClient } from '#node/containers/docker/docker-client.ts'
import { ContainerReporter } from '#node/containers/standalone/container-reporter.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const hourMs = 3_600_000
const container = {
  Id: 'a'.repeat(64),
  Names: ['/web'],
  Labels: { 'traefik.enable': 'true' },
  State: 'running',
  HostConfig: { NetworkMode: 'host' },
}

test('a node lists its containers only while it is chosen, and only after an event or a failure', async () => {
  const clock = new FakeClock()
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.apply([{ kind: 'create', object: edgeObject(defaultEdgeSettings) }])
  const events = new PassThrough()
  const engine = { containers: [container], isDown: false, calls: 0 }
  const respond = async <Result>(result: Result): Promise<Result> => {
    engine.calls++
    if (engine.isDown) throw new Error('the engine is down')
    return result
  }
  const docker = {
    getEvents: () => respond(events),
    listContainers: () => respond(engine.containers),
    getContainer: () => ({ inspect: () => respond({ State: { Pid: process.pid } }) }),
    listNetworks: () => respond([]),
  }
  const records = new Map<string, Json>()
  const publish = (key: string, value: Json): null => {
    if (value === null) records.delete(key)
    else records.set(key, value)
    return null
  }
  const listeners = new Set<() => void>()
  const store = {
    get view() {
      return cluster.view
    },
    onChange: (listener: () => void) => {
      listeners.add(listener)
      return () => listeners.delete(listener)
    },
  }
  const choose = (...names: string[]): void => {
    const Containers = names.map((name) => ({ Node: idOf(name) }))
    const object = edgeObject({ ...defaultEdgeSettings, Enabled: true, Containers })
    const ifVersion = cluster.catalog.get('edge', edgeId)?.version ?? 0
    cluster.apply([{ kind: 'update', object, ifVersion }])
    for (const listener of listeners) listener()
  }
  const callsIn = async (durationMs: number): Promise<number> => {
    engine.calls = 0
    await clock.run(durationMs)
    return engine.calls
  }
  const deps = { node: { self: idOf('n1'), publish }, store, clock, log: silentLog }
  using _ = new ContainerReporter({ docker } as unknown as DockerClient, {
    ...deps,
    isOwnPid: async () => true,
  })
  const all = ['edge/container/aaaaaaaaaaaa', 'edge/listed']

  choose('n2')
  assert.equal(await callsIn(hourMs), 0)
  choose('n1')
  await clock.run(1000)
  assert.deepEqual([...records.keys()], all)
  assert.equal(await callsIn(hourMs), 0)

  Object.assign(engine, { containers: [], isDown: true })
  events.write(`${JSON.stringify({ Type: 'container', Action: 'die', Actor: { ID: 'a' } })}\n`)
  await clock.run(10_000)
  assert.deepEqual([...records.keys()], all)
  engine.isDown = false
  await clock.run(60_000)
  assert.deepEqual([...records.keys()], ['edge/listed'])
  assert.equal(await callsIn(hourMs), 0)

  choose()
  assert.equal(await callsIn(hourMs), 0)
  assert.equal(records.size, 0)
})

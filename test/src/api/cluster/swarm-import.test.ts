// The daemon's part in `meshctl swarm import`.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Examination } from '#model/diagnosis/observations.ts'
import { findUnfinishedMoves } from '#model/diagnosis/unfinished-moves.ts'
import type { ApiCluster } from '#model/responses/objects.ts'
import type { ApiInfo } from '#model/responses/system.ts'
import { observeSwarm } from '#node/doctor/observe-swarm.ts'
import { startApi } from '#test/support/api-server.ts'

const TaskTemplate = { ContainerSpec: { Image: 'web' } }

test("the cluster reports the Swarm's id where Portainer reads it", async () => {
  await using api = await startApi()
  const inspect = async () => (await api.call('GET', '/swarm')).json as ApiCluster
  const path = `/swarm/update?version=${(await inspect()).Version.Index}`
  await api.call('POST', path, { Labels: { 'mesh.swarm-id': 'former' } })
  const { Swarm } = (await api.call('GET', '/info')).json as ApiInfo
  assert.deepEqual([(await inspect()).ID, Swarm.Cluster?.ID], ['former', 'former'])
})

test('the doctor names an unfinished move in either direction', async () => {
  await using api = await startApi()
  await api.call('POST', '/services/create?imported=1', { Name: 'shop_web', TaskTemplate })
  await api.call('POST', '/services/create', { Name: 'shop_own', TaskTemplate })
  const findingsOf = async (Name: string, phase?: string, role = 'manager'): Promise<string> => {
    const Labels = {
      'com.docker.stack.namespace': phase ? 'shop.moved-to-meshd' : 'shop',
      ...(phase && { 'meshd.import': JSON.stringify({ phase }) }),
    }
    const services = [{ Spec: { Name, Labels }, ServiceStatus: { RunningTasks: 1 } }]
    const observation = {
      swarmServices: await observeSwarm({ readEngine: async () => services as never }),
    }
    const nodes = [{ role, result: { kind: 'observed', observation } }]
    const findings = findUnfinishedMoves({ nodes, view: api.mesh.view() } as unknown as Examination)
    return findings.map(({ severity, what, hint }) => `${severity}: ${what}; ${hint}`).join()
  }

  assert.match(
    await findingsOf('shop_web', 'moving'),
    /^error: .*to meshd is unfinished.*`meshctl swarm import shop`/,
  )
  assert.match(
    await findingsOf('shop_db', 'returning'),
    /^error: .*shop back to the Swarm.*shop_db/,
  )
  assert.match(await findingsOf('shop_web'), /^warning: the move of shop is unfinished/)
  assert.equal(await findingsOf('shop_web', 'moved'), '')
  assert.equal(await findingsOf('shop_own'), '')
  assert.equal(await findingsOf('shop_web', 'moving', 'worker'), '')
})

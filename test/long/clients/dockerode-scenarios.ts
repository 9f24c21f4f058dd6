// dockerode, used as its README shows: one object holds the query and the body.
import assert from 'node:assert/strict'
import type { ApiNode, ApiSwarm } from '#model/responses/objects.ts'
import { eventually } from '#test/support/eventually.ts'
import { outputOf } from '#test/support/meshctl.ts'
import {
  containerOf,
  shell,
  waitForOutput,
  waitForTasks,
  waitForUpdate,
  waitMs,
  type ClientScenarios,
} from './client-cluster.ts'

const container = (script: string, more: object = {}) => ({
  Image: 'busybox',
  Command: ['sh', '-c', script],
  StopSignal: 'SIGKILL',
  ...more,
})

const echoing = (word: string) => ({
  Name: 'ode',
  TaskTemplate: { ContainerSpec: container(`echo ${word}; sleep 9999`) },
})

export const dockerodeScenarios: ClientScenarios = {
  async 'dockerode updates a service at once after create, and with a version from before a status'(
    cluster,
  ) {
    const { docker, api, daemon } = cluster.manager
    await docker.createService(echoing('one'))
    const service = docker.getService('ode')
    await service.update({ version: (await api.service('ode')).Version.Index, ...echoing('two') })
    const { Version } = await api.service('ode')
    const completed = await waitForUpdate(cluster, 'ode')
    assert.ok(completed.Version.Index > Version.Index)
    await service.update({ version: Version.Index, ...echoing('three') })
    await assert.rejects(service.update({ version: Version.Index, ...echoing('four') }), /sequence/)
    await waitForUpdate(cluster, 'ode')
    const logs: unknown = await service.logs({ stdout: true })
    assert.ok(Buffer.isBuffer(logs))
    assert.match(logs.toString(), /three/)

    await outputOf(daemon.meshctl('service', 'stop', 'ode'))
    await outputOf(daemon.docker('service', 'update', '--env-add', 'A=1', 'ode'))
    await service.remove()
  },

  async 'dockerode updates a node, the swarm and a secret'({ manager: { docker } }) {
    const node = (await docker.getNode('n1').inspect()) as ApiNode
    const Labels = { ode: '1' }
    await docker.getNode('n1').update({ version: node.Version.Index, ...node.Spec, Labels })
    assert.deepEqual(((await docker.getNode('n1').inspect()) as ApiNode).Spec.Labels, Labels)

    const swarm = (await docker.swarmInspect()) as ApiSwarm
    await docker.swarmUpdate({
      version: swarm.Version.Index,
      rotateWorkerToken: true,
      ...swarm.Spec,
    })
    const rotated = (await docker.swarmInspect()) as ApiSwarm
    assert.notEqual(rotated.JoinTokens.Worker, swarm.JoinTokens.Worker)

    await docker.createSecret({ Name: 'ode', Data: btoa('text') })
    const secret = docker.getSecret('ode')
    const { Version, Spec } = await secret.inspect()
    await secret.update({ version: Version?.Index, ...Spec, Labels })
    assert.deepEqual((await secret.inspect()).Spec?.Labels, Labels)
    await secret.remove()
  },

  async 'with mesh.discovery, tasks find peers that are not healthy, and get no traffic'(cluster) {
    const { manager } = cluster
    await manager.docker.createNetwork({ Name: 'ring', Driver: 'overlay' })
    const Healthcheck = { Test: ['CMD', 'test', '-e', '/tmp/healthy'], Interval: 1e9, Retries: 999 }
    const script = 'echo up >/tmp/index.html; exec httpd -f -p 80 -h /tmp'
    await manager.api.call('POST', '/services/create', {
      Name: 'ring',
      Labels: { 'mesh.discovery': 'started' },
      Mode: { Global: {} },
      TaskTemplate: {
        ContainerSpec: container(script, { Healthcheck }),
        Networks: [{ Target: 'ring' }],
      },
      EndpointSpec: { Ports: [{ PublishedPort: 18_500, TargetPort: 80 }] },
    })
    const local = await eventually(async () => {
      const id = await manager.engine.docker('ps', '-q', '-f', 'name=^ring')
      return id === '' ? assert.fail('no container runs') : id
    }, waitMs)
    const count = 'nslookup -type=a tasks.ring. | grep -c ^Name; wget -qO- tasks.ring'
    await waitForOutput(manager, local, count, '2\nup')
    const { VirtualIPs = [] } = (await manager.api.service('ring')).Endpoint
    const [vip] = (VirtualIPs.at(-1) ?? assert.fail()).Addr.split('/')
    const balanced = `for to in ${vip} ${manager.daemon.address}:18500
      do timeout 3 wget -qO- $to 2>/dev/null || echo closed; done`
    assert.equal(await shell(manager, local, balanced), 'closed\nclosed')

    await shell(manager, local, 'touch /tmp/healthy')
    await waitForOutput(manager, local, balanced, 'up\nup')
    await manager.api.removeService('ring')
  },

  async 'a successor finds itself before it listens where its predecessor did'(cluster) {
    const { manager } = cluster
    await manager.docker.createNetwork({ Name: 'late', Driver: 'overlay' })
    // The wait is shorter than the 30 s after which a task counts as ready without its port.
    const script = `timeout 20 sh -c 'until nslookup -type=a tasks.late. | grep -w $(hostname -i)
      do sleep 0.5; done' && exec httpd -f -p 80`
    const specOf = (ForceUpdate: number) => ({
      Name: 'late',
      TaskTemplate: {
        ContainerSpec: container(script),
        Networks: [{ Target: 'late' }],
        Placement: { Constraints: ['node.role==manager'] },
        ForceUpdate,
      },
    })
    await manager.docker.createService(specOf(0))
    const [first] = await waitForTasks(cluster, 'late')
    await waitForOutput(manager, containerOf(first), 'netstat -ltn | grep -c ":80 "', '1')
    const { Version } = await manager.api.service('late')
    await manager.docker.getService('late').update({ version: Version.Index, ...specOf(1) })
    await waitForUpdate(cluster, 'late')
    assert.equal((await manager.api.tasksOf('late')).length, 2)
    await manager.api.removeService('late')
  },
}

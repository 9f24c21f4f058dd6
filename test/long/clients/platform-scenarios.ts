// The requests, fields and names on which Portainer, CapRover and Dokploy rely, by the sources that
// docs/examples/integrations dates. The platforms do not run here: busybox stands in for their images.
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import Docker from 'dockerode'
import type { ApiNode, ApiService, ApiSwarm } from '#model/responses/objects.ts'
import type { ApiInfo } from '#model/responses/system.ts'
import { outputOf } from '#test/support/meshctl.ts'
import {
  containerOf,
  shell,
  waitForOutput,
  waitForTasks,
  waitForUpdate,
  webCommand,
  type ClientNode,
  type ClientScenarios,
} from './client-cluster.ts'

const cli = async ({ daemon }: ClientNode, ...args: string[]): Promise<string> =>
  (await outputOf(daemon.docker(...args), `docker ${args.join(' ')}`)).trim()

/** Builds an image that serves `body`, through meshd's socket. */
async function build(node: ClientNode, dir: string, tag: string, body: string): Promise<void> {
  const context = join(dir, `build-${tag.replace(/\W/g, '-')}`)
  mkdirSync(context, { recursive: true })
  const lines = ['FROM busybox', `ENV BODY=${body}`, `CMD ${JSON.stringify(webCommand)}`]
  writeFileSync(join(context, 'Dockerfile'), [...lines, 'STOPSIGNAL SIGKILL'].join('\n'))
  const output = await node.docker.buildImage({ context, src: ['Dockerfile'] }, { t: tag })
  assert.match(await text(output), /Successfully tagged/)
}

/** The address that Portainer's agent advertises: that on its container's network of scope swarm. */
async function agentAddress({ docker }: ClientNode, hostname: string): Promise<string[]> {
  const { NetworkSettings, Config } = await docker.getContainer(hostname).inspect()
  assert.equal(Config.Labels['com.docker.swarm.service.name'], 'portainer_agent')
  const addresses: string[] = []
  for (const { NetworkID, IPAddress } of Object.values(NetworkSettings.Networks)) {
    const { Scope, Ingress } = await docker.getNetwork(NetworkID).inspect()
    if (Scope === 'swarm' && !Ingress) addresses.push(IPAddress)
  }
  return addresses
}

const portainerStack = {
  version: '3.8',
  services: {
    agent: {
      image: 'busybox',
      // It exits unless it finds its peers, and listens only afterwards.
      command: ['sh', '-c', 'sleep 3; nslookup -type=a tasks.agent. && exec httpd -f -p 9001'],
      stop_signal: 'SIGKILL',
      ports: ['9001:9001'],
      volumes: ['/var/run/docker.sock:/var/run/docker.sock'],
      networks: ['agents'],
      deploy: { mode: 'global', placement: { constraints: ['node.platform.os == linux'] } },
    },
  },
  networks: { agents: { driver: 'overlay' } },
}

export const platformScenarios: ClientScenarios = {
  async "Portainer's agents find each other, and its forms edit a service and a node"(cluster) {
    const { manager, worker, dir } = cluster
    const { api } = manager
    const file = join(dir, 'portainer.json')
    writeFileSync(file, JSON.stringify(portainerStack))
    const flags = ['--prune', '--with-registry-auth', '--resolve-image=never']
    await cli(manager, 'stack', 'deploy', ...flags, '--compose-file', file, 'portainer')
    const tasks = await waitForTasks(cluster, 'portainer_agent', 2)
    const agents = await Promise.all(
      [manager, worker].map(async (node) => {
        const { Swarm, Name } = (await node.docker.info()) as ApiInfo
        assert.deepEqual([Name, Swarm.ControlAvailable], [node.engine.name, node === manager])
        const id = containerOf(tasks.find(({ NodeID }) => NodeID === Swarm.NodeID))
        return { node, id, addresses: await agentAddress(node, await shell(node, id, 'hostname')) }
      }),
    )
    const all = agents.flatMap(({ addresses }) => addresses).toSorted()
    assert.equal(all.length, 2)
    const lookup = 'nslookup -type=a tasks.portainer_agent. | sed -n "s/^Address: //p" | sort'
    for (const { node, id } of agents) await waitForOutput(node, id, lookup, all.join('\n'))
    const { Swarm } = (await manager.docker.info()) as ApiInfo
    const { ID } = (await manager.docker.swarmInspect()) as ApiSwarm
    assert.deepEqual([Swarm.Cluster?.ID, Swarm.Nodes], [ID, 2])

    const read = async () =>
      JSON.parse(
        await api.call('GET', '/services/portainer_agent?insertDefaults=true'),
      ) as ApiService
    const save = ({ ID, Version }: ApiService, spec: object, query = '') =>
      api.call('POST', `/services/${ID}/update?version=${Version.Index}${query}`, spec)
    // The form sends empty lists, nulls, the networks in both places, and a field of its own.
    const shown = await read()
    const { TaskTemplate: template } = shown.Spec
    const Networks = template.Networks?.map(({ Target }) => ({ Target, Aliases: ['agent'] }))
    const lists = { Env: ['LOG_LEVEL=debug'], Secrets: [], Configs: [], Hosts: [] }
    await save(shown, {
      ...shown.Spec,
      registryId: 0,
      Networks,
      TaskTemplate: {
        ...template,
        ContainerSpec: { ...template.ContainerSpec, ...lists },
        Placement: { ...template.Placement, Preferences: [] },
        Resources: { Limits: { NanoCPUs: 0, MemoryBytes: 0 }, Reservations: { NanoCPUs: 0 } },
        Networks,
        LogDriver: null,
      },
      UpdateConfig: { Parallelism: 2, Delay: 0, FailureAction: 'pause', Order: 'stop-first' },
    })
    const edited = await waitForUpdate(cluster, 'portainer_agent')
    await save(edited, edited.Spec, '&rollback=previous')
    await waitForUpdate(cluster, 'portainer_agent', 'rollback_completed')
    assert.deepEqual((await read()).Spec, shown.Spec)

    const own = (await manager.docker.getNode(Swarm.NodeID).inspect()) as ApiNode
    assert.equal(own.ManagerStatus?.Leader, true)
    const node = (await manager.docker.getNode('n2').inspect()) as ApiNode
    const version = node.Version.Index
    const form = { ...node.Spec, Name: '', Id: node.ID, Version: version }
    await api.call('POST', `/nodes/${node.ID}/update?version=${version}`, form)
    await cli(manager, 'stack', 'rm', 'portainer')
  },

  async 'CapRover installs itself, and deploys an app twice'(cluster) {
    const { manager, dir } = cluster
    const docker = new Docker({ socketPath: manager.daemon.socketPath, version: 'v1.44' })
    assert.ok(Number.parseInt((await docker.version()).Version) > 17)
    const nodes = (await docker.listNodes()) as ApiNode[]
    const leader = nodes.find(({ ManagerStatus }) => ManagerStatus?.Leader) ?? assert.fail()
    const create = (name: string, Ports: object[], Mounts: object[]) =>
      docker.createService({
        name,
        TaskTemplate: {
          ContainerSpec: { Image: 'captain:1', Mounts, Env: [] },
          Resources: { Reservation: { MemoryBytes: 100 << 20 } },
          Placement: { Constraints: [`node.id == ${leader.ID}`] },
          LogDriver: { Name: 'json-file', Options: { 'max-size': '512m' } },
        },
        EndpointSpec: { Ports },
      } as Docker.CreateServiceOptions)
    // Every update has a new container label and, without a registry, empty credentials.
    const update = async (name: string, inContainer: object, inTask = {}, inSpec = {}) => {
      const { Spec, Version } = (await docker.getService(name).inspect()) as ApiService
      const Labels = { forced: String(Version.Index) }
      const ContainerSpec = { ...Spec.TaskTemplate.ContainerSpec, ...inContainer, Labels }
      await docker.getService(name).update({
        ...Spec,
        ...inSpec,
        TaskTemplate: { ...Spec.TaskTemplate, ...inTask, ContainerSpec },
        version: Version.Index,
        authconfig: { username: '', password: '', serveraddress: 'docker.io/v1' },
      })
    }

    await build(manager, dir, 'captain:1', 'placeholder')
    const socket = '/var/run/docker.sock'
    await create(
      'captain',
      [{ Protocol: 'tcp', PublishMode: 'host', TargetPort: 80, PublishedPort: 3000 }],
      [{ Type: 'bind', Source: socket, Target: socket, ReadOnly: false, Consistency: 'default' }],
    )
    await waitForTasks(cluster, 'captain')
    // It attaches itself to its network and its secret, without a pause between the two updates.
    await assert.rejects(docker.getNetwork('captain').inspect(), { statusCode: 404 })
    const network = { Name: 'captain', Driver: 'overlay', Attachable: true, CheckDuplicate: true }
    await docker.createNetwork(network)
    const { Id: Target } = await docker.getNetwork('captain').inspect()
    await update('captain', {}, { Networks: [{ Target }] })
    await docker.createSecret({ Name: 'salt', Labels: {}, Data: btoa('pepper') })
    const salt = (await docker.listSecrets()).find(({ Spec }) => Spec?.Name === 'salt')
    const File = { Name: 'salt', UID: '0', GID: '0', Mode: 0o444 }
    await update('captain', { Secrets: [{ File, SecretID: salt?.ID, SecretName: 'salt' }] })
    const { Spec } = await waitForUpdate(cluster, 'captain')
    assert.deepEqual(Spec.TaskTemplate.Networks, [{ Target }])
    const captain = containerOf((await waitForTasks(cluster, 'captain'))[0])
    const options = { AttachStdout: true, Tty: true, Cmd: ['cat', '/run/secrets/salt'] }
    const exec = await docker.getContainer(captain).exec(options)
    assert.equal(await text(await exec.start({ Detach: false, Tty: true })), 'pepper')

    await create('cap-app', [], [])
    const Networks = [{ Target: 'captain', Aliases: ['srv-captain--cap-app'] }]
    const Ports = ['tcp', 'udp'].map((Protocol) => ({
      Protocol,
      TargetPort: 80,
      PublishedPort: 18_530,
    }))
    for (const version of ['v1', 'v2']) {
      const Image = `img-cap-app:${version}`
      await build(manager, dir, Image, version)
      const settings = { UpdateConfig: { Order: 'start-first' }, EndpointSpec: { Ports } }
      await update('cap-app', { Image }, { Networks }, settings)
      await docker.pruneContainers({
        filters: { label: ['com.docker.swarm.service.name=cap-app'] },
      })
      await waitForUpdate(cluster, 'cap-app')
      // Its nginx names the engine's resolver.
      const request = `wget -qO- $(nslookup -type=a srv-captain--cap-app. 127.0.0.11 |
        sed -n "s/^Address: //p")`
      await waitForOutput(manager, captain, request, version)
    }
    const logs = { tail: 500, follow: false, timestamps: true, stdout: true, stderr: true }
    assert.ok(Buffer.isBuffer(await docker.getService('cap-app').logs(logs)))
    for (const name of ['cap-app', 'captain']) await manager.api.removeService(name)
  },

  async 'Dokploy deploys an application twice under one tag, and stops and starts it'(cluster) {
    const { manager, dir } = cluster
    const { docker } = manager
    assert.match(await cli(manager, 'info'), /Swarm: active/)
    await cli(manager, 'network', 'create', '--driver', 'overlay', '--attachable', 'dokploy')
    // Its Traefik is a stand-alone container, which reaches applications by name.
    const proxy = await docker.createContainer({
      name: 'dokploy-proxy',
      Image: 'busybox',
      Cmd: ['sleep', '9999'],
      HostConfig: { RestartPolicy: { Name: 'always' } },
    })
    await proxy.start()
    await cli(manager, 'network', 'connect', 'dokploy', 'dokploy-proxy')

    const settings = {
      authconfig: undefined,
      Name: 'dok-app',
      TaskTemplate: {
        ContainerSpec: {
          Image: 'dok-app:latest',
          HealthCheck: { Test: ['CMD', 'true'], Interval: 1e9 },
          Env: [],
          Mounts: [],
        },
        Networks: [{ Target: 'dokploy' }],
        Placement: { Constraints: ['node.role==manager'] },
        Resources: { Limits: {}, Reservations: {} },
      },
      Mode: { Replicated: { Replicas: 1 } },
      RollbackConfig: { Parallelism: 1, Order: 'start-first' },
      UpdateConfig: { Parallelism: 1, Order: 'start-first', FailureAction: 'rollback' },
      EndpointSpec: { Ports: [] },
    }
    await build(manager, dir, 'dok-app:latest', 'first')
    await docker.createService(settings as unknown as Docker.CreateServiceOptions)
    await waitForOutput(manager, proxy.id, 'wget -qO- dok-app', 'first')
    await build(manager, dir, 'dok-app:latest', 'second')
    const { Spec, Version } = await manager.api.service('dok-app')
    const ForceUpdate = Number(Spec.TaskTemplate.ForceUpdate) + 1
    const TaskTemplate = { ...settings.TaskTemplate, ForceUpdate }
    await docker.getService('dok-app').update({ version: Version.Index, ...settings, TaskTemplate })
    await waitForUpdate(cluster, 'dok-app')
    assert.equal(await shell(manager, proxy.id, 'wget -qO- dok-app'), 'second')

    for (const replicas of [0, 1]) await cli(manager, 'service', 'scale', `dok-app=${replicas}`)
    const [task] = await waitForTasks(cluster, 'dok-app')
    const label = 'label=com.docker.swarm.service.name=dok-app'
    const running = await cli(
      manager,
      'ps',
      '-q',
      '--no-trunc',
      '-f',
      'status=running',
      '-f',
      label,
    )
    const format = '{{.Status.ContainerStatus.ContainerID}}'
    assert.equal(await cli(manager, 'inspect', '-f', format, task?.ID ?? ''), running)
    await manager.api.removeService('dok-app')
    await proxy.remove({ force: true })
  },
}

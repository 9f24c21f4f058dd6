// Requests that both sides refuse.
import {
  createUsed,
  idleService,
  remove,
  settled,
  usedPaths,
  type ApiScenario,
} from './object-scenarios.ts'
import type { ReadObject, Transcript } from './transcript.ts'

const service = (rest: object, task: object = {}): object => idleService('a', rest, task)
const container = (fields: object): object =>
  service({}, { ContainerSpec: { Image: 'busybox', ...fields } })
const ports = (...Ports: object[]): object => ({
  EndpointSpec: { Ports: Ports.map((port) => ({ TargetPort: 80, ...port })) },
})
const tmpfs = { Type: 'tmpfs', Target: '/a' }
const File = { Name: 'f' }

const invalidServices = (SecretID: string, ConfigID: string): Record<string, object> => ({
  'a taken name': service({ Name: 'TAKEN' }),
  'an invalid name': service({ Name: '-a' }),
  'a long name': service({ Name: 'a'.repeat(64) }),
  'an invalid image': container({ Image: 'Busybox' }),
  'too little CPU': service({}, { Resources: { Limits: { NanoCPUs: 1000 } } }),
  'too little memory': service({}, { Resources: { Reservations: { MemoryBytes: 1000 } } }),
  'negative memory': service({}, { Resources: { Limits: { MemoryBytes: -1 } } }),
  'a negative restart delay': service({}, { RestartPolicy: { Delay: -1 } }),
  'a negative restart window': service({}, { RestartPolicy: { Window: -1 } }),
  'an unknown restart condition': service({}, { RestartPolicy: { Condition: 'always' } }),
  'a negative update delay': service({ UpdateConfig: { Delay: -1 } }),
  'a negative monitor period': service({ UpdateConfig: { Monitor: -1 } }),
  'a failure ratio above 1': service({ UpdateConfig: { MaxFailureRatio: 2 } }),
  'an unknown failure action': service({ UpdateConfig: { FailureAction: 'retry' } }),
  'an unknown order': service({ RollbackConfig: { Order: 'last' } }),
  'an unknown endpoint mode': service({ EndpointSpec: { Mode: 'other' } }),
  'an unknown runtime': service({}, { Runtime: 'other' }),
  'two modes': service({ Mode: { Global: {}, Replicated: {} } }),
  'a job with an update config': service({ Mode: { GlobalJob: {} }, UpdateConfig: {} }),
  'a mount point twice': container({ Mounts: [tmpfs, tmpfs] }),
  'an unknown mount type': container({ Mounts: [{ ...tmpfs, Type: 'other' }] }),
  'an unknown propagation': container({
    Mounts: [{ Source: '/a', Target: '/a', BindOptions: { Propagation: 'other' } }],
  }),
  'a short health interval': container({ Healthcheck: { Interval: 1 } }),
  'a negative health timeout': container({ Healthcheck: { Timeout: -1 } }),
  'negative health retries': container({ Healthcheck: { Retries: -1 } }),
  'a port twice': service(ports({ PublishedPort: 9002 }, { PublishedPort: 9002 })),
  'a host port twice': service(
    ports(
      ...[80, 81].map((TargetPort) => ({ TargetPort, PublishedPort: 9002, PublishMode: 'host' })),
    ),
  ),
  'a taken port': service(ports({ PublishedPort: 9000 })),
  'a taken port in host mode': service(ports({ PublishedPort: 9000, PublishMode: 'host' })),
  'a port that is taken in host mode': service(ports({ PublishedPort: 9001 })),
  'an ingress port with dnsrr': service({
    EndpointSpec: { Mode: 'dnsrr', Ports: [{ TargetPort: 80 }] },
  }),
  'an unknown network': service({}, { Networks: [{ Target: 'absent' }] }),
  'the ingress network': service({}, { Networks: [{ Target: 'ingress' }] }),
  'an unknown secret': container({ Secrets: [{ File, SecretID, SecretName: 'absent' }] }),
  'two unknown configs': container({
    Configs: ['x', 'y'].map((Name) => ({ File: { Name }, ConfigID, ConfigName: Name })),
  }),
  'a secret target twice': container({
    Secrets: [0, 1].map(() => ({ File, SecretID, SecretName: 'used' })),
  }),
  'a config as file and for the runtime': container({
    Configs: [{ File, Runtime: {}, ConfigID, ConfigName: 'used' }],
  }),
  'malformed: a number as the name': service({ Name: 7 }),
  'malformed: a constraint': service({}, { Placement: { Constraints: ['node.role'] } }),
  'malformed: a template': container({ Hostname: '{{' }),
})

async function services(side: Transcript): Promise<void> {
  const [Target, SecretID, ConfigID] = await createUsed(side)
  const published = ports({ PublishedPort: 9000 }, { PublishedPort: 9001, PublishMode: 'host' })
  const ContainerSpec = {
    Image: 'busybox',
    Secrets: [{ File, SecretID, SecretName: 'used' }],
    Configs: [{ File, ConfigID, ConfigName: 'used' }],
  }
  const taken = idleService('Taken', published, { ContainerSpec, Networks: [{ Target }] })
  const { ID } = (await side.send('POST /services/create', taken)).body
  const path = `/services/${ID}`
  await settled(side, path, /VirtualIPs/)
  for (const [name, spec] of Object.entries(invalidServices(SecretID, ConfigID))) {
    const { status } = await side.step(`create service: ${name}`, 'POST /services/create', spec)
    if (status === 201) await remove(side, '/services/a')
  }
  await side.update('update service: another name', path, (spec) => ({ ...spec, Name: 'b' }))
  await side.update('update service: another mode', path, (spec) => ({
    ...spec,
    Mode: { Global: {} },
  }))
  await side.update('update service: no previous spec', path, (same) => same, '&rollback=previous')
  await side.update('update service: malformed: rollback', path, (same) => same, '&rollback=x')
  await side.step('update service: stale', `POST ${path}/update?version=1`, taken)
  await side.step('update service: malformed: version', `POST ${path}/update`, taken)
  for (const used of [...usedPaths, '/networks/ingress']) {
    await side.step(`remove ${used.split('/').slice(1).join(': ')}`, `DELETE ${used}`)
  }
  await remove(side, path, ...usedPaths)
}

async function missingObjects(side: Transcript): Promise<void> {
  const node = { Role: 'worker', Availability: 'active' }
  const bodies = { service: idleService('absent'), node, secret: {}, config: {} }
  for (const kind of ['service', 'node', 'secret', 'config', 'network', 'task']) {
    await side.step(`read ${kind}: absent`, `GET /${kind}s/absent`)
    await side.step(`list ${kind}: an unknown filter`, `GET /${kind}s?filters={"other":["a"]}`)
    if (kind !== 'task') await side.step(`remove ${kind}: absent`, `DELETE /${kind}s/absent`)
  }
  for (const [kind, body] of Object.entries(bodies)) {
    await side.step(`update ${kind}: absent`, `POST /${kind}s/absent/update?version=1`, body)
  }
  for (const key of ['service', 'node']) {
    await side.step(`list task: of an absent ${key}`, `GET /tasks?filters={"${key}":["absent"]}`)
  }
  await side.step('list network: an unknown type', 'GET /networks?filters={"type":["other"]}')
  await side.step('logs: an absent service', 'GET /services/absent/logs?stdout=1')
  await side.step('logs: an absent task', 'GET /tasks/absent/logs?stdout=1')
  await side.step('an unknown path', 'GET /services/a/b/c')
}

async function secretsAndConfigs(side: Transcript): Promise<void> {
  await createUsed(side)
  for (const kind of ['secret', 'config']) {
    const invalid = {
      'a taken name': { Name: 'USED' },
      'an invalid name': { Name: 'a b' },
      'a long name': { Name: 'a'.repeat(65) },
      'too much data': { Data: Buffer.alloc(1100 * 1024).toString('base64') },
    }
    for (const [name, fields] of Object.entries(invalid)) {
      const spec = { Name: 'a', Data: 'YQ==', ...fields }
      await side.step(`create ${kind}: ${name}`, `POST /${kind}s/create`, spec)
    }
    const path = `/${kind}s/used`
    await side.update(`update ${kind}: other data`, path, (spec) => ({ ...spec, Data: 'Yg==' }))
    await side.update(`update ${kind}: another name`, path, (spec) => ({ ...spec, Name: 'b' }))
    await side.step(`update ${kind}: stale`, `POST ${path}/update?version=1`, { Name: 'used' })
    await side.step(`update ${kind}: no version`, `POST ${path}/update`, { Name: 'used' })
  }
  await remove(side, ...usedPaths)
}

const block = (fields: object): object => ({
  IPAM: { Config: [{ Subnet: '192.168.8.0/24', ...fields }] },
})

async function networks(side: Transcript): Promise<void> {
  await side.send('POST /networks/create', { Name: 'taken', Driver: 'overlay', ...block({}) })
  const invalid = {
    'a taken name': { Name: 'taken' },
    'a taken name in upper case': { Name: 'TAKEN' },
    'a taken name for a bridge': { Name: 'taken', Driver: 'bridge' },
    'the name of no network': { Name: 'none' },
    'a predefined name': { Name: 'host' },
    'an invalid name': { Name: 'a b' },
    'a second ingress network': { Ingress: true },
    'an attachable ingress network': { Ingress: true, Attachable: true },
    'an invalid subnet': block({ Subnet: '192.168.8.0' }),
    'a gateway outside the subnet': block({ Gateway: '192.168.9.1' }),
    'a range outside the subnet': block({ IPRange: '192.168.9.0/25' }),
    'a range above the subnet': block({ IPRange: '192.168.8.0/23' }),
    'an invalid range': block({ IPRange: 'a' }),
    'an invalid gateway': block({ Gateway: 'a' }),
    'a bridge with an invalid range': {
      Driver: 'bridge',
      Scope: 'swarm',
      ...block({ IPRange: 'a' }),
    },
    'a taken subnet': block({}),
  }
  for (const [name, fields] of Object.entries(invalid)) {
    const spec = { Name: 'a', Driver: 'overlay', ...fields }
    const { status, body } = await side.step(
      `create network: ${name}`,
      'POST /networks/create',
      spec,
    )
    if (status === 201) await remove(side, `/networks/${body.Id}`)
  }
  await remove(side, '/networks/taken')
}

/** It ends with the node outside any cluster. */
async function membership(side: Transcript): Promise<void> {
  const [node] = (await side.send<ReadObject[]>('GET /nodes')).body
  const path = `/nodes/${node?.ID}`
  await side.update('update node: the last manager', path, (spec) => ({ ...spec, Role: 'worker' }))
  await side.update('update node: an unknown role', path, (spec) => ({ ...spec, Role: 'other' }))
  await side.step('update node: stale', `POST ${path}/update?version=1`, node?.Spec)
  await side.step('remove node: a manager', `DELETE ${path}`)
  await side.step('remove node: a manager, by force', `DELETE ${path}?force=1`)
  await side.update('update swarm: another name', '/swarm', (spec) => ({ ...spec, Name: 'a' }))
  await side.update('update swarm: short certificates', '/swarm', (spec) => ({
    ...spec,
    CAConfig: { NodeCertExpiry: 1e9 },
  }))
  const { Spec } = (await side.send('GET /swarm')).body
  await side.step('update swarm: stale', 'POST /swarm/update?version=1', Spec)
  const join = { ListenAddr: '0.0.0.0', RemoteAddrs: ['192.168.0.1'], JoinToken: 'a' }
  await side.step('member: init', 'POST /swarm/init', { ListenAddr: '0.0.0.0' })
  await side.step('member: join', 'POST /swarm/join', join)
  await side.step('member: unlock', 'POST /swarm/unlock', { UnlockKey: 'a' })
  await side.step('member: leave', 'POST /swarm/leave')
  await side.step('member: leave by force', 'POST /swarm/leave?force=1')
  await settled(side, '/info', /"LocalNodeState":"inactive"/)
  for (const line of ['GET /services', 'GET /swarm', 'POST /swarm/leave']) {
    await side.step(`no member: ${line}`, line)
  }
  await side.step('no member: unlock', 'POST /swarm/unlock', { UnlockKey: 'a' })
  await side.step('no member: overlay', 'POST /networks/create', { Name: 'a', Driver: 'overlay' })
  await side.step('no member: init at no address', 'POST /swarm/init', {
    ListenAddr: '0.0.0.0',
    AdvertiseAddr: 'nowhere',
  })
  await side.step('no member: join without an address', 'POST /swarm/join', {
    ...join,
    RemoteAddrs: [],
  })
  side.record(
    'read swarm: of no member',
    (await side.send<{ Swarm: object }>('GET /info')).body.Swarm,
  )
}

/** The scenarios by title, in the order in which they must run. */
export const errorScenarios: Readonly<Record<string, ApiScenario>> = {
  'errors of services': services,
  'missing objects': missingObjects,
  'errors of secrets and configs': secretsAndConfigs,
  'errors of networks': networks,
  'errors of nodes and of the swarm': membership,
}

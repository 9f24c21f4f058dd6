// The keys that isolate or prepare something. What Compose does was seen with 5.5.1 on Engine 28.5.2.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { assertMessages, load, specOf, stackOf, withService } from './fixture.ts'

function errorsOf(...args: Parameters<typeof load>): string[] {
  const loaded = load(...args)
  loaded.convert()
  return loaded.errors()
}

const refused = [
  'network_mode: service:vpn',
  'network_mode: container:vpn',
  'network_mode: some-network',
  'pid: service:db',
  'ipc: none',
  'ipc: host',
  'uts: host',
  'cgroup: host',
  'cgroup_parent: small.slice',
  'userns_mode: host',
  'runtime: runsc',
  'pre_start: [{command: x}]',
  'post_start: [{command: x}]',
  'pre_stop: [{command: x}]',
  'volumes_from: [db]',
  'volume_driver: nfs',
  'use_api_socket: true',
  "device_cgroup_rules: ['c 1:3 mr']",
  'provider: {type: x}',
]

test('a key that cannot be honoured is refused at its line', () => {
  for (const keys of refused) {
    const pattern = new RegExp(`^1\\.yml:4: services\\.a\\.${keys.split(':')[0]}: not supported: `)
    assertMessages(errorsOf(withService(keys)), pattern)
  }
  assertMessages(errorsOf(withService('network_mode: service:vpn')), /under docker compose/)
  assertMessages(errorsOf(withService('ipc: shareable\nruntime: runc\npre_start: []\npid: ""')))
})

test('with --compat swarm, each has no effect and gets a warning', () => {
  const plain = specOf(load(withService('')))
  for (const keys of [...refused, 'network_mode: host', 'pid: host', 'container_name: x']) {
    const loaded = load(withService(keys), { isSwarmCompatible: true })
    assert.deepEqual(specOf(loaded), plain)
    assertMessages(loaded.warnings(), /^1\.yml:4: .*ignored, as by docker stack/)
  }
})

test('network_mode host, none and bridge replace the default network', () => {
  const modes = { host: 'host', none: 'none', bridge: 'bridge', default: 'bridge' }
  for (const [mode, Target] of Object.entries(modes)) {
    const loaded = load(withService(`network_mode: ${mode}\ncontainer_name: x\nports: [80:80]`))
    const { TaskTemplate, EndpointSpec } = specOf(loaded)
    assert.deepEqual(TaskTemplate.Networks, [{ Target }])
    assert.equal(EndpointSpec?.Ports?.length, Target === 'bridge' ? 1 : undefined)
    assert.deepEqual(stackOf(loaded).networks, [])
  }
  const both = withService('network_mode: none\nnetworks: [default]')
  assertMessages(errorsOf(both), /network_mode: cannot be combined with networks/)
})

test('container_name is one more name on each network', () => {
  const file = withService('container_name: db\nnetworks: [default, b]', 'networks: {b: }')
  const aliases = specOf(load(file)).TaskTemplate.Networks?.map(({ Aliases }) => Aliases?.join())
  assert.deepEqual(aliases, ['a,db', 'a,db'])
})

test('the refusal of pre_start has jobs that deploy, and no value of a variable', () => {
  const steps = 'pre_start: [{command: [app, migrate]}, {image: j, command: "seed $KEY"}]'
  const [error = ''] = errorsOf(withService(steps), { env: { KEY: 'hidden' } })
  assert.doesNotMatch(error, /hidden/)
  const [first, second, key = ''] = [...error.matchAll(/`(.*?)`/g)].map(([, yaml]) => yaml)
  const { services } = stackOf(load(withService(key, `  ${first}\n  ${second}`)))
  assert.deepEqual(
    services.map(({ spec: { Name, Mode, TaskTemplate } }) => {
      const { Image, Args = [] } = TaskTemplate.ContainerSpec
      return [Name, ...Object.keys(Mode ?? {}), Image, ...Args].join(' ')
    }),
    [
      's_a-init1 ReplicatedJob i app migrate',
      's_a-init2 ReplicatedJob j COMMAND',
      's_a Replicated i',
    ],
  )
})

const withDns = (address: string) =>
  withService('networks: {default: {ipv4_address: 10.1.0.2}}', `  b: {image: i, dns: ${address}}`)

test('a fixed address is refused only if another setting names it', () => {
  assertMessages(errorsOf(withDns('10.1.0.2')), /ipv4_address: .* b relies on 10\.1\.0\.2/)
  assertMessages(errorsOf(withDns('10.1.0.20')))
  assertMessages(errorsOf(withDns('10.1.0.2'), { isSwarmCompatible: true }))
})

const withIcc = (value: string) =>
  withService(
    '',
    `networks: {default: {driver: bridge, driver_opts: {com.docker.network.bridge.enable_icc: "${value}"}}}`,
  )

test("a bridge's options are refused if they isolate", () => {
  assertMessages(errorsOf(withIcc('false')), /driver_opts: not supported: .*enable_icc/)
  assertMessages(errorsOf(withIcc('true')))
})

// The flows of `node add`, `node upgrade` and `node uninstall`, with fake machines.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { withEscapedControls } from '#clients/meshctl/output/control-characters.ts'
import { addNodes } from '#clients/meshctl/provision/add-nodes.ts'
import { withHeartbeat } from '#clients/meshctl/provision/heartbeat.ts'
import { uninstallNodes } from '#clients/meshctl/provision/uninstall-nodes.ts'
import { upgradeNodes } from '#clients/meshctl/provision/upgrade-nodes.ts'
import {
  CommandError,
  exitCodes,
  formatError,
  toCommandError,
} from '#clients/meshctl/session/command-error.ts'
import { readContexts } from '#clients/meshctl/session/context-store.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'
import { FakeMachines } from '#test/support/fakes/fake-machines.ts'

/** Creates a laptop without docker, whose user answers no. `members` form a cluster of 1.8. */
async function createLaptop(members = '') {
  const dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-flows-'))
  const fake = new FakeMachines()
  const env: Record<string, string> = { MESH_CONFIG: dir.path, PATH: dir.path }
  const printed: string[] = []
  const print = (text: string) => void printed.push(text)
  let nowMs = 0
  const io = {
    env,
    out: print,
    err: print,
    readLine: async () => 'n',
    nowMs: () => nowMs,
    sleep: async (ms: number) => void (nowMs += ms),
  } as unknown as CliIo
  const local = () => ({
    io: withEscapedControls(io),
    connection: env['MESH_HOST'] ? {} : { context: 'prod' },
  })

  const packageFlag = (version: string) => {
    const file = join(dir.path, `meshd_${version}_amd64.deb`)
    writeFileSync(file, '')
    return { package: [file] }
  }

  const laptop = {
    fake,
    io,
    env,
    printed,
    add: (names: string, flags = {}, version = '1.8.0') =>
      addNodes(local(), names.split(''), { ...packageFlag(version), ...flags }, fake),
    upgrade: (names: string, flags = {}) =>
      upgradeNodes(local(), names.split(''), { ...packageFlag('1.9.0'), ...flags }, fake),
    undo: (names: string, flags = {}) =>
      uninstallNodes(local(), names.split(''), { yes: true, ...flags }, fake),
    endpoints: () => readContexts(env).contexts.flatMap(({ endpoints }) => endpoints),
    async assertRefuses(command: Promise<void>, message: RegExp, changes: string[] = []) {
      const error = await command.then(() => assert.fail('it succeeded'), toCommandError)
      assert.match(formatError(error), message)
      assert.deepEqual(fake.changes.splice(0), changes)
    },
    [Symbol.dispose]: () => dir.remove(),
  }
  if (members !== '') await laptop.add(members)
  fake.changes.length = printed.length = 0
  return laptop
}

type Laptop = Awaited<ReturnType<typeof createLaptop>>

/** The members before, the command, its changes, and the managers afterwards. A letter is a machine. */
const flows: [string, (laptop: Laptop) => Promise<void>, string, string][] = [
  ['', (it) => it.add('ab'), 'install a, install b, grant a, grant b, init a, join b', 'a'],
  ['a', (it) => it.add('bc'), 'install b, install c, grant b, grant c, join b, join c', 'abc'],
  ['abcd', (it) => it.upgrade('dabc'), 'install b, install c, install a, install d', 'abc'],
  ['abc', (it) => it.undo('a'), 'drain a, demote a, leave a, delete a, purge a', 'bc'],
  [
    'ab',
    (it) => it.undo('ba', { accept: ['state:cluster'] }),
    'drain b, leave b, delete b, purge b, leave a, purge a',
    '',
  ],
]

test('node add and its undo finish after an interruption at any step', async () => {
  for (const [members, command, changes, managers] of flows) {
    // Step 0 is the run without an interruption.
    for (let step = 0; step <= changes.split(', ').length; step++) {
      using laptop = await createLaptop(members)
      const { fake } = laptop
      fake.interruptAt = step
      if (step > 0) await assert.rejects(command(laptop), /interrupted/)
      await command(laptop)

      assert.equal(fake.changes.join(', '), changes)
      const actual = [...fake.nodes].flatMap(([id, { Role }]) => (Role === 'manager' ? id : []))
      assert.equal(actual.join(''), managers)
      assert.deepEqual(
        laptop.endpoints(),
        actual.map((name) => `ssh://${name}`),
      )
    }
  }
})

test('a refused machine keeps its groups', async () => {
  using it = await createLaptop('a')
  it.fake.machine('b').version = '1.8.1'
  await it.assertRefuses(it.add('cb'), /is newer[^]*Going back/)
})

test('node add upgrades no node, and node upgrade adds none', async () => {
  using it = await createLaptop('ab')
  await it.add('ab', {}, '1.9.0')
  await it.assertRefuses(it.add('abc', {}, '1.9.0'), /run `meshctl node upgrade` first/)
  await it.assertRefuses(it.upgrade('abc'), /c is not in the cluster\n.*node add c/)

  await it.upgrade('a')
  assert.ok(it.printed.includes('All nodes but b run meshd 1.9.0.\n'))
  await it.upgrade('b')
  assert.ok(it.printed.includes('All nodes run meshd 1.9.0.\n'))
})

test('node upgrade finds the engine `node` before it changes a machine, unless it is saved', async () => {
  using it = await createLaptop('ab')
  const setting = { Name: 'ingress-engine', Value: 'node', Place: '/etc/meshd/config.yaml' }
  it.fake.responses['GET /mesh/settings/self'] = [{ ...setting, Source: 'file' }]
  await it.assertRefuses(it.upgrade('ab'), /write epoll in \/etc\/meshd\/config.yaml/)

  it.fake.responses['GET /mesh/settings/self'] = [{ ...setting, Source: 'saved' }]
  await it.upgrade('ab')
  assert.ok(it.printed.includes('All nodes run meshd 1.9.0.\n'))
})

test('each check with an error of the doctor needs its own --accept', async () => {
  using it = await createLaptop('a')
  const Findings = ['disk', 'disk', 'engine'].map((Check) => ({
    Check,
    Severity: 'error',
    Problem: `bad ${Check}`,
    Remedy: 'mend it',
  }))
  it.fake.responses['GET /mesh/doctor'] = { Findings }
  await it.assertRefuses(it.add('b'), /add --accept doctor:disk --accept doctor:engine\n/, [
    'install b',
  ])
  await it.assertRefuses(
    it.upgrade('a', { accept: ['doctor:disk'] }),
    /add --accept doctor:engine\n/,
  )

  await it.upgrade('a', { accept: ['doctor:disk', 'doctor:engine'] })
  assert.deepEqual(it.fake.changes, ['install a'])
  assert.match(it.printed.join(''), /warning: bad engine/)
})

test("the manager's firewall stops node add before any change, unless it admits the machine", async () => {
  for (const [port, state, failure] of [
    [2377, 'blocked', 'refused'],
    [7946, 'blocked', 'unanswered'],
    [4789, 'restricted', 'unanswered'],
  ] as const) {
    using it = await createLaptop('a')
    it.fake.responses['GET /mesh/doctor/firewall/self'] = [
      { port: `${port}/tcp`, state, closedBy: [{ name: 'ufw' }] },
    ]
    Object.assign(it.fake.machine('b'), {
      sourceAddress: '$(reboot)',
      portFailures: { 7946: 'refused' },
    })
    Object.assign(it.fake.machine('c'), {
      sourceAddress: '10.0.0.3',
      portFailures: { [port]: failure },
    })
    const rules = 'for ip in 10.0.0.1 10.0.0.3; do ufw allow from'
    await it.assertRefuses(
      it.add('bc'),
      new RegExp(`c cannot reach the manager at a:${port}[^]*${rules}`),
    )

    await it.add('b')
    assert.equal(it.fake.changes.at(-1), 'join b')
  }
})

test('a worker does not become an endpoint or a manager by lying', async () => {
  using it = await createLaptop('ab')
  const worker = it.fake.machine('b')
  for (const lies of [{ ControlAvailable: true }, { ControlAvailable: true, NodeID: 'a' }]) {
    worker.lies = lies
    await it.assertRefuses(it.add('b'), /b and the cluster disagree/)
  }
  worker.lies = { NodeID: '', LocalNodeState: 'inactive' }
  await it.assertRefuses(it.add('bc'), /add --yes/)
  assert.deepEqual(it.endpoints(), ['ssh://a'])

  await it.add('cd', { yes: true })
  assert.deepEqual(it.endpoints(), ['ssh://a', 'ssh://c', 'ssh://d'])
})

test("node add prints a taken host name, and the doctor's warnings", async () => {
  using it = await createLaptop('a')
  it.fake.machine('b').hostname = 'A'
  it.fake.responses['GET /mesh/doctor'] = {
    Findings: [{ Severity: 'warning', Problem: 'no backups', Remedy: 'add a target' }],
  }
  await it.add('b')
  assert.match(it.printed.join(''), /^warning: b has the host name A[^]*no backups\n.*add a target/)
})

test('node add says so if the doctor finds nothing', async () => {
  using it = await createLaptop()
  await it.add('a')
  assert.equal(it.printed.at(-1), '`meshctl doctor` finds no problems.\n')
})

test('a worker that joins as outbound only is told how to open its ports', async () => {
  using it = await createLaptop('a')
  it.fake.machine('b').warnings = [
    { Code: 'outbound-only', Text: 'WARNING: this node is outbound only' },
  ]
  await it.add('b')
  assert.match(it.printed.join(''), /outbound only\n.*ufw allow from/)
})

test('the undo says how to remove the node of a lost machine', async (t) => {
  using it = await createLaptop('ab')
  const lost = new CommandError(exitCodes.unreachable, { what: 'cannot log in', hint: 'check it' })
  const login = { ...it.fake.openLogin('b'), inspect: () => Promise.reject(lost) }
  t.mock.method(it.fake, 'openLogin', () => login)
  await it.assertRefuses(it.undo('b'), /check it; .*node rm NODE`/)
})

test('a forgotten context or MESH_HOST is named', async () => {
  using it = await createLaptop('a')
  it.fake.responses['GET /nodes'] = [{ Status: { Addr: '127.0.0.1' } }]
  for (const host of ['ssh://a', 'unix:///ended']) {
    it.env['MESH_HOST'] = host
    await it.assertRefuses(it.add('b'), /unset MESH_HOST/)
  }
  delete it.env['MESH_HOST']
  it.fake.machines.clear()
  await it.assertRefuses(it.add('a'), /meshctl context rm --force prod/)
})

test('the undo asks, and keeps the quorum even with --accept', async () => {
  using three = await createLaptop('abc')
  await three.assertRefuses(three.undo('a', { yes: false }), /nothing was changed/)
  three.fake.machine('c').isMember = false
  await three.assertRefuses(three.undo('a', { accept: ['state:cluster'] }), /no quorum without a/)
  using two = await createLaptop('ab')
  await two.assertRefuses(two.undo('a', { accept: ['state:cluster'] }), /a is the only manager/)
})

test('the undo leaves data behind only with --accept', async () => {
  const home = { Name: 'db', HomeID: 'b', Kind: 'kept', Services: [], Problems: [] }
  const Copies = [{ NodeID: 'b', HasData: true }]
  const Spec = { ContainerSpec: { Mounts: [{ Type: 'bind', Source: '/srv' }] } }
  for (const [endpoint, item, id, message, changes = []] of [
    ['/mesh/volumes', home, 'volume:db', /data of volume db/],
    [
      '/mesh/volumes',
      { ...home, Services: ['db'] },
      'volume:db',
      /data of volume db/,
      ['drain b', 'active b'],
    ],
    ['/mesh/volumes', { ...home, Kind: 'per-node', Copies }, 'volume:db', /per-node volume db/],
    [
      '/mesh/backup-targets',
      { Name: 'local', StoreNode: 'b' },
      'backups:local',
      /backups of target local/,
    ],
    ['/tasks', { Slot: 1, DesiredState: 'running', Status: {}, Spec }, 'bind:/srv', /path \/srv/],
    ['/tasks', { Slot: 1, DesiredState: 'shutdown', Status: {}, Spec }, 'bind:/srv', /path \/srv/],
    [
      '/services',
      { Spec: { TaskTemplate: Spec }, ServiceStatus: { RunningTasks: 0 } },
      'bind:/srv',
      /\/srv/,
    ],
  ] as const) {
    using it = await createLaptop('ab')
    it.fake.responses[`GET ${endpoint}`] = [item]
    await it.assertRefuses(it.undo('b'), message, [...changes])
    const other = it.undo('b', { accept: ['volume:other'] })
    await it.assertRefuses(other, new RegExp(`add --accept ${id}\n`), [...changes])
    await it.undo('b', { accept: [id] })
    assert.match(it.printed.join(''), message)
    const isHome = 'Kind' in item && item.Kind === 'kept'
    assert.deepEqual(it.fake.changes.slice(-2), [isHome ? 'force-delete b' : 'delete b', 'purge b'])
  }
  using last = await createLaptop('a')
  await last.assertRefuses(last.undo('a'), /it is the last node/)
})

test("the undo removes a service's last node only with --accept", async () => {
  using it = await createLaptop('abcde')
  const TaskTemplate = { ContainerSpec: {}, Placement: { Constraints: ['node.role==worker'] } }
  it.fake.responses['GET /services'] = [{ Spec: { Name: 'db', TaskTemplate } }]
  it.fake.nodes.set('e', { Role: 'worker', Availability: 'drain' })
  await it.assertRefuses(it.undo('d'), /without a node\n.*may run service db/)
  await it.undo('e')
  await it.undo('d', { accept: ['service:db'] })
  assert.match(it.printed.join(''), /warning: d: .*service db/)
  // The service has no node either way.
  await it.undo('c')
})

test('a silence gets a line within 10 s, except during a question', async (t) => {
  using it = await createLaptop()
  t.mock.timers.enable({ apis: ['setInterval'] })
  using io = withHeartbeat(it.io)
  await io.whileAsking(async () => t.mock.timers.tick(60_000))
  assert.equal(it.printed.length, 0)
  for (const count of [1, 2]) {
    t.mock.timers.tick(10_000)
    assert.equal(it.printed.length, count)
  }
})

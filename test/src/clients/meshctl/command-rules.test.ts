// The three rules of docs/operate/cluster.md for names and for consent, over the table of all commands.
import assert from 'node:assert/strict'
import { before, test } from 'node:test'
import { namespaceLabel } from '#model/docker.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { listCommands, type CommandRow } from '#test/support/interface/command-table.ts'
import { succeeded } from '#test/support/meshctl.ts'

let commandTable: readonly CommandRow[]
before(async () => {
  commandTable = await listCommands()
})

const commandsWhere = (isSelected: (row: CommandRow) => boolean): string[] =>
  commandTable
    .filter(isSelected)
    .map(({ path }) => path.replace('meshctl ', ''))
    .sort()

/** The commands that Docker has too, and that take a service or remove something. */
const dockerCommands = new Set([
  ...['inspect', 'logs', 'ps', 'rm', 'rollback', 'scale', 'update'].map(
    (verb) => `service ${verb}`,
  ),
  ...['config', 'context', 'image', 'network', 'node', 'secret', 'stack', 'volume'].map(
    (noun) => `${noun} rm`,
  ),
  'network prune',
  'swarm leave',
])
const isOurs = (command: string): boolean => !dockerCommands.has(command)

const run = (api: ApiServer, line: string, answer = '') =>
  meshctl(api.socketPath, line.split(' '), { line: answer })

async function startWithStacks(): Promise<ApiServer> {
  const api = await startApi({}, { nodes: ['n1'] })
  for (const [name, flags] of [
    ['shop_web', '-p 8080:80 -l mesh.sleep=1h'],
    ['shop_db', '--replicas 1'],
    ['shop_migrate', '--mode replicated-job'],
    ['blog_web', '--replicas 1'],
  ] as const) {
    const stack = `${namespaceLabel}=${name.split('_')[0]}`
    await succeeded(
      run(api, `service create -d --no-resolve-image --name ${name} -l ${stack} ${flags} app`),
    )
  }
  return api
}

test('--force exists only where Docker has it', () => {
  assert.deepEqual(
    commandsWhere(({ flags }) => flags.includes('--force')),
    [
      'context rm',
      'network disconnect',
      'network prune',
      'network rm',
      'node rm',
      'service update',
      'swarm leave',
      'volume rm',
    ],
  )
})

test('consent has no other spelling than -y, --yes and --accept', () => {
  const otherSpelling = /^--(?:accept-|assume|confirm|no-confirm|force-(?!new-cluster))/
  assert.deepEqual(
    commandsWhere(({ flags }) => flags.some((flag) => otherSpelling.test(flag))),
    [],
  )
  assert.deepEqual(
    commandsWhere(({ flags }) => flags.includes('-y') !== flags.includes('--yes')),
    [],
  )
})

test('a command of ours that removes or replaces something asks, unless another command undoes it', () => {
  const removes = /\b(?:rm|prune|restore|recover|uninstall|leave|import)$/
  const unasked = commandsWhere(({ path, flags }) => removes.test(path) && !flags.includes('--yes'))
  assert.deepEqual(unasked.filter(isOurs), ['address rm', 'notify rm', 'user rm'])
})

test('a command of ours that takes a service takes a stack too, unless it has a reason', () => {
  const reasons = {
    exec: 'it needs one task',
    'port-forward': 'it needs one task',
    run: 'it needs one container',
    'service preview': 'a token belongs to one canary',
    'service promote': 'each canary is judged alone',
    'service start': 'there is stack start',
    'service stop': 'there is stack stop',
  }
  const withoutStack = commandsWhere(
    ({ operands }) => operands.includes('service') && !operands.includes('stack'),
  )
  assert.deepEqual(withoutStack.filter(isOurs), Object.keys(reasons))
})

test('each command that takes a service or a stack tells a stack from an unknown name', async () => {
  await using api = await startWithStacks()
  const rows = commandTable.filter(
    ({ operands }) => operands.includes('service') && operands.includes('stack'),
  )
  // The tests of backups have the volumes that their commands need.
  for (const { path, flags } of rows.filter(({ operands }) => !operands.includes('volume'))) {
    const endingFlags = flags.filter((flag) => flag === '--detach' || flag === '--no-stream')
    const line = [path.replace('meshctl ', ''), ...endingFlags].join(' ')
    assert.doesNotMatch((await succeeded(run(api, `${line} shop`))).out, /blog/, line)
    assert.equal((await run(api, `${line} shoq`)).code, 3, line)
  }
})

test('the restart of a stack runs no job, and touches no other stack', async () => {
  await using api = await startWithStacks()
  await succeeded(run(api, 'service restart -d shop'))
  const line =
    'service inspect -f {{.Spec.TaskTemplate.ForceUpdate}} shop_web shop_db shop_migrate blog_web'
  assert.equal((await run(api, line)).out, '1\n1\n0\n0\n')
  assert.match(
    (await run(api, 'service wake blog')).err,
    /stack blog has no service with mesh.sleep/,
  )
  assert.match((await run(api, 'service rollback shop')).err, /shop is a stack/)
})

test('the restore of a snapshot names what goes, and removes nothing without a yes', async () => {
  await using api = await startWithStacks()
  const [id] = (await run(api, 'cluster snapshot ls -q')).out.split('\n')
  await succeeded(run(api, 'service create -d --no-resolve-image --name later app'))
  await api.call('POST', '/secrets/create', { Name: 'password', Data: 'eA==' })
  const hasService = async () => (await run(api, 'service inspect later')).code === 0

  const declined = await run(api, `cluster snapshot restore ${id}`, 'n')
  assert.match(declined.out, /will:\n {2}remove secret password\n {2}remove service later\n$/)
  await succeeded(run(api, `cluster snapshot restore --dry-run --yes ${id}`))
  assert.deepEqual([declined.code, await hasService()], [1, true])

  await succeeded(run(api, `cluster snapshot restore ${id}`, 'y'))
  assert.equal(await hasService(), false)
})

test('an unknown or a mistaken label is refused with the right label', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  for (const [flag, cure] of [
    ['-l mesh.allow=192.0.2.7', /mesh.allow: unknown; did you mean/],
    ['-l mesh.caller=web', /mesh.caller: unknown; did you mean mesh.callers/],
    ['-l mesh.callers=web,192.0.2.7', /use mesh.route.allow/],
    ['-l mesh.callers=2001:db8::/32', /use mesh.route.allow/],
    ['-l meshd.route.allow=192.0.2.7', /did you mean mesh.route.allow/],
    ['-l mesh.route.allow=web', /mesh.callers names the services/],
    ['-l mesh.backup=true', /such as @daily/],
  ] as const) {
    const { code, err } = await run(api, `service create -d --no-resolve-image ${flag} app`)
    assert.notEqual(code, 0, flag)
    assert.match(err, cure)
  }
})

test("cluster update takes Swarm's settings and our own in one command", async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const { out } = await succeeded(run(api, 'cluster update --autolock=true --rebalance=true'))
  assert.match(out, /SWMKEY-1-/)
  const settings = await run(api, 'cluster settings --format {{.Name}}={{.Value}}')
  assert.match(settings.out, /^autolock=true$[^]*^rebalance=true$/m)
})

test('a guessed command, flag or name leads to the right one', async () => {
  await using api = await startWithStacks()
  for (const [line, cure] of [
    ['stack restore shop', /'restore'\ntry: `meshctl volume restore STACK`\n$/],
    ['node prune', /try: `meshctl cluster prune`/],
    ['logs shop', /try: `meshctl service logs` or `meshctl stack logs`/],
    ['volume restore shop --force', /try: --yes to answer the question or --accept ID/],
    ['network isolate --force proxy', /try: --accept ID/],
    ['stack deploy compose.yaml shop', /try: --compose-file FILE/],
    ['edge enable --email=a@example.com', /try: --acme-email/],
    ['secret create password hunter2', /^(?![^]*hunter2)[^]*pipe the value/],
    ['notify add ops@example.com', /needs your mail server/],
    ['cert renew a.test', /edge enable --acme-email/],
    ['secret create password', /name - as the file/],
    [
      `stack deploy -c ${productRoot}/docs/examples/gitea/compose.yml git`,
      /did you mean .*compose.yaml/,
    ],
    ['service update --env A=1 shop_web', /try: --env-add/],
    ['exec shop ls', /did you mean shop_db or/],
    ['exec db ls', /did you mean shop_db\?/],
    ['backup target add local node:node1', /`meshctl node ls`: n1/],
  ] as const) {
    assert.match((await run(api, line)).err, cure)
  }
})

test('a deploy names its stack, and warns only of the callers that its file lacks', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const db = { image: 'db', deploy: { labels: { 'mesh.callers': 'web:5432,wbe' } } }
  const input = JSON.stringify({
    name: 'shop',
    services: { db, web: { image: 'web', depends_on: ['db'] } },
  })
  const line = 'stack deploy -d --resolve-image never -c -'
  const { err } = await succeeded(meshctl(api.socketPath, line.split(' '), { input }))
  assert.match(err, /The stack is named shop/)
  assert.deepEqual(err.match(/(?<=allowed caller )\w+/g), ['wbe'])
})

test('a spec whose tasks will hardly run gets a warning, and a sound spec gets none', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  api.mesh.useDocker()
  await api.call('POST', '/secrets/create', { Name: 'pw', Data: 'eA==' })
  const deploy = async (stack: string, keys: object, constraints: string[]): Promise<string> => {
    const web = {
      image: 'web',
      environment: { PW_FILE: '/run/secrets/pw' },
      deploy: { placement: { constraints } },
      ...keys,
    }
    const input = JSON.stringify({ services: { web }, secrets: { pw: { external: true } } })
    const line = `stack deploy -d --resolve-image never -c - ${stack}`
    return (await succeeded(meshctl(api.socketPath, line.split(' '), { input }))).err
  }

  const warnings = await deploy(
    'shop',
    { healthcheck: { test: ['CMD', 'test -d /'] }, volumes: [`${process.cwd()}/absent:/www`] },
    ['node.role==master', 'node.name==n1'],
  )
  assert.match(
    warnings,
    /absent is not created[^]*manager or worker[^]*use node.hostname[^]*CMD-SHELL[^]*PW_FILE names a secret/,
  )
  const sound = { secrets: ['pw'], healthcheck: { test: 'test -d /' } }
  assert.equal(await deploy('blog', sound, ['node.role==manager', 'node.labels.a!=b']), '')
})

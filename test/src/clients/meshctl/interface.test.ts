// The rules of docs/contributing.md for the interface as a whole.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Command } from 'commander'
import { formerSpellingsOf } from '#clients/meshctl/flags/former-spellings.ts'
import { commandsByTask } from '#clients/meshctl/overview.ts'
import { createProgram } from '#clients/meshctl/program.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'
import { isEdgeLabel } from '#model/cluster/edge.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import { formerSpellingsIn, labelTable, parseMeshLabels } from '#model/labels/mesh-labels.ts'
import { readLabel } from '#model/labels/service-labels.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const program = await createProgram({ env: {} } as CliIo)
const allOf = (command: Command): Command[] => [command, ...command.commands.flatMap(allOf)]
const visibleOf = (command: Command): Command[] => [
  command,
  ...command
    .createHelp()
    .visibleCommands(command)
    .filter((child) => child.name() !== 'help')
    .flatMap(visibleOf),
]
const read = (path: string): string => readFileSync(join(productRoot, path), 'utf8')

test('the help names every command once, and fits one screen', () => {
  const visible = program
    .createHelp()
    .visibleCommands(program)
    .map((command) => command.name())
  assert.deepEqual([...Object.values(commandsByTask).flat(), 'help'].sort(), visible.sort())
  const lines = program.helpInformation().split('\n')
  assert.ok(lines.length <= 24 && lines.every((line) => line.length <= 80))
})

test('the visible commands, flags and labels are no more than in 0.6', () => {
  const commands = visibleOf(program)
  const flags = commands.flatMap((command) =>
    command.options.flatMap(({ hidden, long }) => (hidden ? [] : [long])),
  )
  const others =
    commands.filter((command) => visibleOf(command).length === 1).length + labelTable.size
  const rows = read('docs/reference/meshctl.md').match(/^\| `-/gm)?.length
  assert.equal(flags.length, rows, 'flags are counted as the reference shows them')
  // Version 0.6 had 119 commands without subcommands, 63 labels, and 524 flags with 253 names.
  assert.ok(others + flags.length <= 706, `there are ${others + flags.length}`)
  assert.ok(
    others + new Set(flags).size <= 435,
    `by name, there are ${others + new Set(flags).size}`,
  )
})

const meaningOf = (labels: Record<string, string>) => [
  parseMeshLabels(labels),
  backupSettingsOf(labels),
  readLabel(labels, 'mesh.route.share-with'),
  readLabel(labels, 'mesh.route.escaped-separators'),
  Object.keys(labels).map(isEdgeLabel),
]

test('a former label means what its replacement means, and is in the changelog', () => {
  const changelog = read('docs/changelog.md')
  const rows = [...labelTable].filter(([, row]) => row.formerName ?? row.formerNone)
  assert.equal(rows.length, 8)
  for (const [name, { formerName, formerNone }] of rows) {
    const label = name.replace('PORT', '80')
    const http = { 'mesh.ingress.80.protocol': 'http' }
    const former = { ...http, [formerName ?? label]: formerNone ?? 'allow' }
    const current = { ...http, [label]: formerNone ? 'none' : 'allow' }
    assert.deepEqual(meaningOf(former), meaningOf(current))
    assert.deepEqual(parseMeshLabels(current).problems, [])
    assert.deepEqual([formerSpellingsIn(former).length, formerSpellingsIn(current)], [1, []])
    const renamed = changelog.slice(changelog.indexOf('### Renamed'))
    assert.ok(renamed.includes(formerName ?? name.replace('mesh.ingress.PORT.', '')), name)
  }
})

test('the changelog lists every former spelling', () => {
  const changelog = read('docs/changelog.md')
  const missing = allOf(program)
    .flatMap((command) => formerSpellingsOf(command))
    .map(([former]) => /--\S+$/.exec(former)?.[0] ?? former)
    .filter((former) => !changelog.includes(`${former}\``))
  assert.deepEqual(missing, [])
})

test('a former command or flag works, and warns with its replacement', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const run = (line: string) => meshctl(api.socketPath, line.split(' '))
  const labels = async (): Promise<unknown> =>
    ((await api.call('GET', '/swarm')).json as { Spec: { Labels: unknown } }).Spec.Labels
  assert.partialDeepStrictEqual(await run('swarm update --rebalance'), {
    code: 0,
    err: 'warning: `swarm update --rebalance` is deprecated; use `meshctl cluster update --rebalance`\n',
  })
  assert.partialDeepStrictEqual(await run('cluster update --allow-privileged'), {
    code: 0,
    err: '',
  })
  assert.deepEqual(await labels(), { 'mesh.rebalance': 'true', 'mesh.allow-privileged': 'true' })
  assert.match((await run('ingress routes')).err, /use `meshctl route ls --traffic`/)
  assert.doesNotMatch((await run('swarm update --help')).out, /rebalance/)
})

test('the replacement of a switch that is turned off also turns it off', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  for (const [line, replacement] of [
    ['swarm update --allow-privileged=false', 'cluster update --allow-privileged=false'],
    ['swarm update --rebalance false', 'cluster update --rebalance=false'],
    ['edge enable --insecure-skip-verify=0', 'edge update --insecure-skip-verify=false'],
    ['edge enable --tls-default=true', 'edge update --tls-default'],
  ] as const) {
    const { err } = await meshctl(api.socketPath, line.split(' '))
    assert.deepEqual(err.match(/(?<=use `meshctl ).*(?=`)/g), [replacement])
  }
})

test('an empty variable in a script of 0.6 removes no setting of the edge', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const enable = (...flags: string[]) => meshctl(api.socketPath, ['edge', 'enable', ...flags])
  const acme = ['--acme-email', 'a@example.com', '--acme-directory', 'https://ca.example.com/']
  await enable('--constraint', 'node.role==manager', '--max-body-size', '5m', ...acme)
  const before = (await api.call('GET', '/mesh/edge')).json
  assert.partialDeepStrictEqual(before, { Constraints: ['node.role==manager'] })
  for (const flag of ['--constraint', '--max-body-size', '--trust', '--http-port'])
    assert.match((await enable(flag, '')).err, /give a value/)
  assert.equal((await enable('--acme-email', '', '--acme-directory', '')).code, 0)
  assert.deepEqual((await api.call('GET', '/mesh/edge')).json, before)
})

/** Runs command lines on a new cluster, and returns their warnings and the settings of its edge. */
async function edgeAfter(...lines: string[]) {
  await using api = await startApi({}, { nodes: ['n1'] })
  let err = ''
  for (const line of lines) {
    const result = await meshctl(api.socketPath, line.split(' '))
    assert.equal(result.code, 0, result.err)
    err += result.err
  }
  return { err, settings: (await api.call('GET', '/mesh/edge')).json }
}

test('the flags and values that edge enable had in 0.6 set what those of edge update set', async () => {
  const former = await edgeAfter(
    'edge enable --http-port 81 --entrypoint db=5432 --tls-default=true --access-log off',
    'edge enable --body-timeout 2h --max-requests 5 --acme-challenge default',
    'edge enable --max-requests default --acme-dns webhook --acme-dns-endpoint https://a.test',
  )
  const current = await edgeAfter(
    'edge update --entrypoint-add web=81,db=5432 --tls-default --access-log none',
    'edge update --limit body-timeout=2h --acme-dns webhook --acme-dns-opt endpoint=https://a.test',
    'edge enable',
  )
  assert.deepEqual(current, { err: '', settings: former.settings })
  for (const replacement of [
    'meshctl edge update --entrypoint-add web=VALUE',
    'meshctl edge update --tls-default',
    'meshctl edge update --limit body-timeout=VALUE',
    '--limit max-requests=',
    '--access-log none',
    "--acme-challenge ''",
  ])
    assert.equal(former.err.split(`use \`${replacement}\`\n`).length, 2, replacement)
})

test('backup restore is volume restore', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const restore = (noun: string) => meshctl(api.socketPath, [noun, 'restore', 'data', '--at=3h'])
  assert.deepEqual(await restore('backup'), await restore('volume'))
})

// The rules of docs/dev/contributing.md for the interface as a whole.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import type { Command } from 'commander'
import { commandsByTask } from '#clients/meshctl/overview.ts'
import { createProgram } from '#clients/meshctl/program.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'
import { productRoot } from '#platform/runtime/paths.ts'
import { startApi } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'

const program = await createProgram({ env: {} } as CliIo)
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

test('the reference shows every visible flag', () => {
  const flags = visibleOf(program).flatMap(({ options }) => options.filter(({ hidden }) => !hidden))
  const [reference = ''] = read('docs/reference/meshctl.md').split('\n## Common options')
  const rows = reference.match(/^\| `-|`-(?<=^\[Common options.*)/gm)
  assert.equal(rows?.length, flags.length)
})

test('an empty variable in a script removes no setting of the edge', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const enable = (email: string) =>
    meshctl(api.socketPath, ['edge', 'enable', '--acme-email', email])
  await enable('a@example.com')
  const before = (await api.call('GET', '/mesh/edge')).json
  assert.partialDeepStrictEqual(before, { Enabled: true, Acme: { Email: 'a@example.com' } })
  assert.equal((await enable('')).code, 0)
  assert.deepEqual((await api.call('GET', '/mesh/edge')).json, before)
})

test('backup restore is volume restore', async () => {
  await using api = await startApi({}, { nodes: ['n1'] })
  const restore = (noun: string) => meshctl(api.socketPath, [noun, 'restore', 'data', '--at=3h'])
  assert.deepEqual(await restore('backup'), await restore('volume'))
})

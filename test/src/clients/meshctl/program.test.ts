import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { createProgram } from '#clients/meshctl/program.ts'
import type { CliIo } from '#clients/meshctl/session/session.ts'

async function commandsOf(...args: string[]): Promise<string[]> {
  const program = await createProgram({ env: {} } as CliIo, args)
  return program.commands.map((command) => command.name())
}

const all = await commandsOf()

test('each command is defined without the others, except for completion', async () => {
  for (const name of all.filter((each) => each !== 'completion' && each !== '__complete')) {
    const defined = await commandsOf(name)
    assert.ok(defined.includes(name) && defined.length < all.length, name)
  }
})

test('the command is found after connection flags', async () => {
  assert.deepEqual(await commandsOf('-H', 'service', '--tls-dir=a', 'node', 'ls'), ['node'])
})

test('`help`, the completion of a command and a misspelt command get all commands', async () => {
  for (const line of ['help node', '__complete -- nod', 'nod ls', '']) {
    assert.deepEqual(await commandsOf(...line.split(' ')), all, line)
  }
})

test('--help defines no command, and completion only the one that is typed', async () => {
  assert.deepEqual(await commandsOf('--help'), [])
  assert.deepEqual(await commandsOf('__complete', '--', '-c', 'prod', 'node', ''), [
    'node',
    'completion',
    '__complete',
  ])
})

const find = async (args: string[], [noun, verb]: string[]) => {
  const program = await createProgram({ env: {} } as CliIo, args)
  const { commands = [] } = program.commands.find((it) => it.name() === noun) ?? {}
  return {
    count: commands.length,
    help: commands.find((it) => it.name() === verb)?.helpInformation(),
  }
}

test('a query is defined as in its whole command', async () => {
  for (const line of [
    'service ls',
    'service ps',
    'service inspect',
    'stack ls',
    'stack ps',
    'stack services',
  ]) {
    const words = line.split(' ')
    assert.deepEqual(await find(words, words), { count: 3, help: (await find([], words)).help })
  }
})

test('each connection flag may stand before the command', async () => {
  const { options } = await createProgram({ env: {} } as CliIo, ['--help'])
  const spellings = options
    .filter((it) => it.required)
    .flatMap((it) => [it.short ?? [], it.long ?? []].flat())
  assert.equal(spellings.length, 5)
  for (const flag of spellings) {
    assert.deepEqual(await commandsOf(flag, 'x', 'node'), ['node'], flag)
  }
})

test('output that a full disk does not take is an error', () => {
  const meshctl = join(import.meta.dirname, '../../../../bin/meshctl')
  const { status, stderr } = spawnSync('sh', ['-c', '"$0" exec --help >/dev/full', meshctl])
  assert.match(String(stderr), /^error: cannot write the output\nwhy: ENOSPC/)
  assert.equal(status, 1)
})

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

test('the help, completion and a misspelt command get all commands', async () => {
  for (const first of ['--help', 'help', '__complete', 'nod', '']) {
    assert.deepEqual(await commandsOf(first, 'node'), all, first)
  }
})

test('output that a full disk does not take is an error', () => {
  const meshctl = join(import.meta.dirname, '../../../../bin/meshctl')
  const { status, stderr } = spawnSync('sh', ['-c', '"$0" exec --help >/dev/full', meshctl])
  assert.match(String(stderr), /^error: cannot write the output\nwhy: ENOSPC/)
  assert.equal(status, 1)
})

// The man pages and completion of the Debian package, and then the tarball, on a machine with a
// real systemd and Docker. Each test starts from the state that the one before it left.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { buildPackages, documentedCommands } from '#test/support/package/documents.ts'
import {
  bootMachine,
  machineUnavailable,
  type BootedMachine,
} from '#test/support/package/machine.ts'

const skip = machineUnavailable('man', 'zsh', 'fish', 'patchelf', 'script') ?? false

describe('the packages', { skip }, () => {
  let machine: BootedMachine
  const run = (script: string): Promise<string> => machine.run(script)

  before(async () => {
    machine = await bootMachine()
    await buildPackages(machine.share, '--format', 'deb', 'tar', '--no-compress')
    writeFileSync(join(machine.share, 'compose.yaml'), 'services: { db: { image: busybox } }\n')
    await run(`
      ${documentedCommands('docs/install.md', 'The Debian package').join('\n')}
      meshctl swarm init --advertise-addr 10.0.0.1
      meshctl service create --name web --replicas 0 meshd/whoami`)
  })
  after(() => machine[Symbol.asyncDispose]())

  test('the man pages render without warnings', async () => {
    for (const [name, text] of [
      ['meshd', '--data-dir <dir>'],
      ['meshctl', 'meshctl service create'],
    ] as const) {
      const { stdout, stderr } = await machine.attempt(`MANWIDTH=100 man --warnings ${name}`)
      assert.equal(stderr, '')
      assert.ok(stdout.includes(text), stdout)
    }
    // This also opens the pages that the unit names.
    assert.equal(await run('systemd-analyze verify meshd.service 2>&1'), '')
  })

  const completions = [
    ['meshctl serv\tsca\twe\t', 'meshctl service scale web'],
    [
      'meshctl stack deploy --compose-f\tcompo\t',
      'meshctl stack deploy --compose-file compose.yaml',
    ],
    ['meshd up --log-level=deb\t', 'meshd up --log-level=debug'],
  ] as const

  for (const [shell, setup] of [
    ['bash --norc', '. /usr/share/bash-completion/bash_completion'],
    ['zsh -f', 'bindkey -e; autoload compinit; compinit -D'],
  ] as const) {
    test(`${shell} completes commands, flags, values, files and services`, async () => {
      // Ctrl-A moves to the start of the completed line, to print it instead of running it.
      const lines = completions.map(([keys]) => `${keys}\x01echo >>/tmp/completed `)
      writeFileSync(join(machine.share, 'keys'), [setup, ...lines, 'exit\n'].join('\n'))
      await run(`rm -f /tmp/completed; TERM=xterm script -qc '${shell}' /dev/null <keys`)
      assert.deepEqual(
        (await run('cat /tmp/completed')).split('\n'),
        completions.map(([, line]) => line),
      )
    })
  }

  test('fish completes commands, values, files and services', async () => {
    const lines = ['meshctl serv', 'meshctl service ps w', 'meshctl stack up -c compo']
    const script = [...lines, 'meshd up --log-level=deb'].map((line) => `complete -C "${line}"`)
    const output = await run(`fish -c '${script.join('; ')}' | cut -f1`)
    assert.deepEqual(output.split('\n'), ['service', 'web', 'compose.yaml', '--log-level=debug'])
  })

  test('the tarball runs as a service on a machine without Node and libatomic', async () => {
    await run('dpkg --purge meshd; rm -f $(type -ap node) /usr/lib/*/libatomic.so*')
    const commands = documentedCommands('docs/install.md', 'The tarball')
    await run(commands.join('\n').replace('.tar.gz', '.tar'))
    await run('meshctl swarm init --advertise-addr 10.0.0.1')
    assert.match(await run('meshctl node ls'), /machine1 .* Leader/)
  })
})

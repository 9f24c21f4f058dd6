import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { runProgram } from '#test/support/daemon.ts'

const printConfinedMounts = `
  const { enterMountNamespace } = await import('${import.meta.resolve('#platform/kernel/sandbox/mounts.ts')}')
  enterMountNamespace()
  console.log(fs.readFileSync('/proc/thread-self/mountinfo', 'utf8'))`

const skip = process.getuid?.() !== 0 && 'needs root'

test("a confined process does not keep a container's network alive", { skip }, async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), 'meshd-netns-'))
  const network = join(dir.path, 'network')
  writeFileSync(network, '')

  // `unshare` makes all mounts private, as they are without systemd.
  const script = `unshare --net=${network} true && "$@" && mountpoint -q ${network}`
  const confined = [process.execPath, '--eval', printConfinedMounts]
  const result = await runProgram('unshare', ['--mount', 'sh', '-c', script, 'sh', ...confined])

  assert.equal(result.code, 0, `the machine keeps its own mount: ${result.stderr}`)
  assert.match(result.stdout, / - proc /)
  assert.doesNotMatch(result.stdout, / - nsfs /)
})

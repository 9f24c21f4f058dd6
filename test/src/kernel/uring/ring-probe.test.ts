import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import type { EngineChoice } from '../../../../src/io/engine.ts'
import { explainRingError, probeRing } from '../../../../src/kernel/uring/ring-probe.ts'
import { runProgram } from '../../../support/daemon.ts'

const skip = probeRing() ?? false
const script = fileURLToPath(new URL('../filtered.ts', import.meta.url))
const calls = { ringSetup: '425', setScheduler: process.arch === 'arm64' ? '119' : '144' }

async function choice(...args: readonly string[]): Promise<EngineChoice> {
  const { code, stdout, stderr } = await runProgram(process.execPath, args, { timeoutMs: 60_000 })
  assert.equal(code, 0, stderr)
  return JSON.parse(stdout) as EngineChoice
}

for (const [errno, because] of [
  ['1', 'EPERM'],
  ['22', 'EINVAL'],
  ['38', 'ENOSYS'],
] as const) {
  test(
    `a kernel that answers ${because} leaves the ingress to Node's sockets`,
    { skip },
    async () => {
      const { reason: told, ...taken } = await choice(script, calls.ringSetup, errno)
      assert.deepEqual(taken, { engine: 'node', isFallback: true })
      assert.match(told, /^no ring: a seccomp filter forbids io_uring/)
      assert.ok(told.endsWith(`(io_uring_setup: ${because})`))
    },
  )
}

test('a filter that kills whoever chooses how it is scheduled kills nobody', { skip }, async () => {
  assert.equal((await choice(script, calls.setScheduler, 'kill')).engine, 'io_uring')
})

const root = 'CapEff:\t000001ffffffffff\nSeccomp:\t0\n'
const user = 'CapEff:\t0000000000000000\nSeccomp:\t0\n'
const contained = 'CapEff:\t00000000a80425fb\nSeccomp:\t2\n'
for (const [code, release, disabled, status, told] of [
  ['EPERM', '6.8.0-45-generic', '2', root, /sysctl kernel\.io_uring_disabled is 2/],
  ['EPERM', '6.8.0-45-generic', '2', contained, /sysctl kernel\.io_uring_disabled is 2/],
  ['EPERM', '6.8.0-45-generic', '1', user, /sysctl kernel\.io_uring_disabled is 1/],
  ['EPERM', '6.8.0-45-generic', '0', contained, /seccomp/],
  ['EPERM', '6.1.0', null, contained, /seccomp/],
  ['ENOSYS', '6.8.0', '0', contained, /seccomp/],
  ['EINVAL', '5.15.0-122-generic', null, contained, /Linux 5\.15\.0-122-generic is too old; 6\.1/],
  ['ENOSYS', '4.19.0', null, root, /too old/],
  ['EINVAL', '6.0.19', null, root, /too old/],
  ['ENOSYS', '6.10.3', '0', root, /^the kernel refuses$/],
  ['EPERM', '6.10.3', '1', root, /^the kernel refuses$/],
  ['ENOMEM', '6.10.3', '0', contained, /`ulimit -l` \(LimitMEMLOCK of systemd\)$/],
  ['ENOMEM', '6.10.3', '0', root, /^the kernel refuses$/],
] as const) {
  test(`${code} of Linux ${release}, io_uring_disabled ${disabled}: ${told.source}`, () => {
    assert.match(explainRingError(code, { release, disabled, status }), told)
  })
}

test('so does a Node without node:ffi', { skip }, async () => {
  const engine = new URL('../../../../src/io/engine.ts', import.meta.url).href
  const source = `import { chooseEngine } from '${engine}'
    console.log(JSON.stringify(chooseEngine('io_uring')))`
  const choose = ['--no-experimental-ffi', '--input-type=module', '--eval', source]
  assert.deepEqual(await choice(...choose), {
    engine: 'node',
    because: 'no ring: this Node has no node:ffi',
    isFallback: true,
  })
})

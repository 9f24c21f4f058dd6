import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { existsSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'
import { PassThrough, Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { findProgram, probeProtections, runProgram } from '#platform/runtime/run-program.ts'

const runner = import.meta.resolve('#platform/runtime/run-program.ts')
const newFolder = () => mkdtempDisposableSync(join(tmpdir(), 'run-program-'))
const writeScript = (path: string, script: string): void =>
  writeFileSync(path, `#!/bin/sh\n${script}\n`, { mode: 0o755 })

/** Runs `code` in a new process, which has not looked for `setpriv` yet and has only `folder` as its PATH. */
function outputOfDaemon(folder: string, code: string): Promise<string> {
  const script = `const { runProgram } = await import('${runner}')\n${code}`
  const args = ['--input-type=module', '--eval', script]
  return text(spawn(process.execPath, args, { env: { PATH: folder } }).stdout)
}

for (const isBrief of [false, true]) {
  const kind = isBrief ? 'a brief program' : 'a program'

  test(`${kind} gets its input and only its own variables, and reports its end`, async (t) => {
    process.env['RUN_PROGRAM_SECRET'] = 'inherited'
    t.after(() => {
      delete process.env['RUN_PROGRAM_SECRET']
    })
    const script = 'cat; echo "$LC_ALL $A$RUN_PROGRAM_SECRET $PWD"; echo wrong >&2; exit 3'
    const options = { isBrief, input: ['a', Buffer.from('b ')], env: { A: 'own' }, cwd: '/' }
    assert.deepEqual(await runProgram('sh', ['-c', script], options), {
      code: 3,
      cause: null,
      ending: 'ended with 3',
      output: Buffer.from('ab C own /\n'),
      errors: 'wrong\n',
    })
  })

  test(`${kind} is stopped at its timeout, and when its output is too large`, async () => {
    const slow = await runProgram('sleep', ['600'], { isBrief, timeoutMs: 1 })
    assert.deepEqual([slow.code, slow.cause], [null, 'timeout'])
    const large = await runProgram('cat', ['/dev/zero'], { isBrief, maxOutputBytes: 100_000 })
    assert.deepEqual([large.code, large.cause], [null, 'output-limit'])
    assert.ok(large.output.length <= 100_000)
  })

  test(`${kind} that cannot start has no exit code`, async () => {
    const missing = await runProgram('no-such-program', [], { isBrief })
    assert.deepEqual([missing.code, missing.cause], [null, isBrief ? 'not-started' : 'missing'])
    const { cause, errors } = await runProgram('sh', [], { isBrief, cwd: '/proc/nonexistent' })
    assert.equal(cause, 'not-started')
    assert.match(errors, /^cannot start sh: /)
  })
}

test('an abort rejects only after the program has ended', async () => {
  using folder = newFolder()
  const abort = new AbortController()
  const script = 'trap "sleep 0.1; : >ended; exit 0" INT; echo; while :; do sleep 0.05; done'
  const output = (): void => abort.abort(new Error('withdrawn'))
  const options = { cwd: folder.path, signal: abort.signal, output }
  await assert.rejects(runProgram('sh', ['-c', script], options), /withdrawn/)
  assert.ok(existsSync(join(folder.path, 'ended')))
})

test('the group of a program that ignores the interrupt is killed', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const abort = new AbortController()
  const output = (): void => {
    abort.abort(new Error('withdrawn'))
    t.mock.timers.tick(5000)
  }
  const args = ['-c', 'trap "" INT; sleep 600 & echo; wait']
  await assert.rejects(runProgram('sh', args, { signal: abort.signal, output }), /withdrawn/)
})

test('a program with a watchdog is killed while its daemon hangs', async () => {
  const code = `
    const hang = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000)
    const options = { maxDaemonPauseMs: 200, output: hang }
    console.log((await runProgram('sh', ['-c', 'echo; exec sleep 60'], options)).ending)`
  assert.equal(await outputOfDaemon(process.env['PATH'] ?? '', code), 'ended with SIGKILL\n')
})

test('streams serve as input and output, and the output stays open', async () => {
  const output = new PassThrough()
  await runProgram('cat', [], { input: Readable.from(['a', 'b']), output })
  assert.equal(await text(output.end('c')), 'abc')
})

test('the start and the end of a long error output are kept', async () => {
  const input = ['first', 'x'.repeat(1 << 20), 'last']
  const { errors } = await runProgram('sh', ['-c', 'cat >&2'], { input })
  assert.match(errors, /^firstx{16375}last$/)
})

test('a relative folder of PATH is not searched', async () => {
  using folder = newFolder()
  writeScript(join(folder.path, 'tool'), '')
  assert.equal(await findProgram('tool', folder.path), join(folder.path, 'tool'))
  assert.equal(await findProgram('tool', relative('.', folder.path)), null)
})

test('setpriv is asked once for its options, and wraps all but brief programs', async () => {
  using folder = newFolder()
  const calls = join(folder.path, 'calls')
  writeScript(join(folder.path, 'setpriv'), `echo "$@" >>${calls}; echo --pdeathsig`)
  const code = `for (const [name, isBrief] of [['a', true], ['b', false], ['c', false]])
    await runProgram('/bin/sh', ['-c', name], { isBrief })`
  await outputOfDaemon(folder.path, code)
  assert.equal(
    readFileSync(calls, 'utf8'),
    '--help\n--pdeathsig INT /bin/sh -c b\n--pdeathsig INT /bin/sh -c c\n',
  )
})

test('a program runs without setpriv, and with one that lacks the option', async () => {
  using folder = newFolder()
  const code = `console.log((await runProgram('/bin/sh', ['-c', 'exit 7'])).code)`
  assert.equal(await outputOfDaemon(folder.path, code), '7\n')
  writeScript(join(folder.path, 'setpriv'), 'echo --nnp; exit 1')
  assert.equal(await outputOfDaemon(folder.path, code), '7\n')
})

test(
  'a probe of the launcher that times out has no result',
  { skip: process.platform !== 'linux' },
  async () => {
    assert.equal(await probeProtections(1), 'unknown')
  },
)

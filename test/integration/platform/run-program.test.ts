import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { test } from 'node:test'
import { waitFor } from '#test/support/eventually.ts'

test('a program ends when its daemon is killed', async () => {
  const script = `
    const { runProgram } = await import('${import.meta.resolve('#platform/runtime/run-program.ts')}')
    await runProgram('sh', ['-c', 'echo $$; exec sleep 120'], { output: process.stdout })`
  const daemon = spawn(process.execPath, ['--input-type=module', '--eval', script])
  const pid = Number(String(await once(daemon.stdout, 'data')))
  // A process that has ended has no command line, also before it is reaped.
  const commandLine = () => readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')
  await waitFor('the start of sleep', async () => (await commandLine()).startsWith('sleep'))
  daemon.kill('SIGKILL')
  await waitFor('the end of the program', async () => (await commandLine()) === '')
})

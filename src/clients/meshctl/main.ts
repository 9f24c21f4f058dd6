// The entry point of meshctl: it connects `runMeshctl` to the real process.
import { createInterface, type ReadLineOptions } from 'node:readline/promises'
import { Writable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { assert } from '#mesh/base/assert.ts'
import type { CliIo } from './session/session.ts'
import { runMeshctl } from './program.ts'

const interrupt = new AbortController()
const onInterrupt = (): void => interrupt.abort()

// A command goes on without its output, because a deploy must not stop halfway.
const outputs = [process.stdout, process.stderr]
for (const output of outputs) output.once('error', reportLostOutput).on('error', () => {})

const io: CliIo = {
  out: (text) => void process.stdout.write(text),
  err: (text) => void process.stderr.write(text),
  readSecret,
  readLine(prompt) {
    process.stderr.write(prompt)
    return firstLine({ input: process.stdin, terminal: false, signal: interrupt.signal })
  },
  input: () => process.stdin,
  output: (name) => process[name],
  exitOnClosedOutput(exitCode = 0) {
    process.stdout.once('error', () => process.exit(process.exitCode ?? exitCode))
    // Standard output may still have a reader, which must not take a truncated dump for a success.
    process.stderr.once('error', () => process.exit(1))
  },
  env: process.env,
  isTerminal: process.stdout.isTTY,
  // A terminal of unknown width reports 0.
  columns: process.stdout.columns || 80,
  nowMs: () => Date.now(),
  sleep: (ms) => sleep(ms, undefined, { signal: interrupt.signal }).catch(() => {}),
  watchInterrupt() {
    // A second Ctrl-C kills the process.
    process.off('SIGINT', onInterrupt).once('SIGINT', onInterrupt)
    return interrupt.signal
  },
}

let hasEnded = false
// Once nothing is pending, skip Node's teardown of the heap, which takes 5 ms.
process.once('beforeExit', () => {
  assert(hasEnded, 'the command waits for something that cannot happen')
  process.exit()
})
void run()

/** Runs the command. A release has this module as a script, which has no top-level `await`. */
async function run(): Promise<void> {
  const exitCode = await runMeshctl(process.argv.slice(2), io)
  if (exitCode !== 0) process.exitCode = exitCode
  hasEnded = true
}

/** Fails the command if its output is lost, as on a full disk. A reader such as `head` may close the pipe early. */
function reportLostOutput({ code, message }: NodeJS.ErrnoException): void {
  if (code === 'EPIPE' || code === 'ECONNRESET') return
  process.stderr.write(`error: cannot write the output\nwhy: ${message}\n`)
  process.exitCode ??= 1
}

/** Reads one line of standard input. On a terminal it prompts and does not echo. */
async function readSecret(prompt: string): Promise<string> {
  const isTerminal = process.stdin.isTTY
  if (isTerminal) process.stderr.write(prompt)
  const discard = new Writable({ write: (_chunk, _encoding, done) => done() })
  const line = await firstLine({ input: process.stdin, output: discard, terminal: isTerminal })
  if (isTerminal) process.stderr.write('\n')
  return line
}

async function firstLine(options: ReadLineOptions): Promise<string> {
  using lines = createInterface(options)
  for await (const line of lines) return line.trim()
  return ''
}

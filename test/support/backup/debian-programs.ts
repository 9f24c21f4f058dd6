import assert from 'node:assert/strict'
import { join } from 'node:path'
import { runProgram } from '../daemon.ts'
import { inRunnerNetwork } from '../namespaces.ts'

const suites = { 11: 'bullseye', 12: 'bookworm', 13: 'trixie' } as const

/** Returns the path of a program as a release of Debian ships it. It downloads each once per machine. */
export async function debianProgram(
  release: keyof typeof suites,
  name: 'rsync' | 'restic' | 'rclone',
): Promise<string> {
  const script = join(import.meta.dirname, '../docker/unpack-backup-programs.sh')
  const command = inRunnerNetwork(script, suites[release])
  const { code, stdout, stderr } = await runProgram('env', command, { timeoutMs: 300_000 })
  assert.equal(code, 0, stderr)
  return join(stdout.trim(), name, 'bin', name)
}

// Runs `meshctl doctor` and `meshctl doctor --bundle` against a real daemon.
import assert from 'node:assert/strict'
import { globSync, mkdtempSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import { runProgram, type Daemon } from './daemon.ts'
import { eventually } from './eventually.ts'

/**
 * Repeats the doctor until its findings are exactly the expected ones, in order. A pattern is matched
 * against `CHECK SEVERITY: PROBLEM`. It also asserts the exit code.
 *
 * @param ignored - Checks that depend on the machine that runs the test.
 */
export async function expectFindings(
  daemon: Daemon,
  expected: readonly RegExp[],
  ignored: readonly string[] = ['disk'],
): Promise<DoctorReport> {
  const reports: DoctorReport[] = []
  const check = async (): Promise<void> => {
    const { code, stdout, stderr } = await daemon.meshctl('doctor', '--format', 'json')
    assert.notEqual(stdout, '', stderr)
    const report = JSON.parse(stdout) as DoctorReport
    const findings = report.Findings.filter(
      // A stall is reported for a day, and a busy test machine or an earlier test may cause one.
      ({ Check, Problem }) => !ignored.includes(Check) && !/^node \S+ stalled for /.test(Problem),
    )
    const lines = findings.map((it) => `${it.Check} ${it.Severity}: ${it.Problem}`)
    assert.equal(lines.length, expected.length, lines.join('\n') || 'no findings')
    for (const [at, pattern] of expected.entries()) assert.match(lines[at] ?? '', pattern)
    for (const { Remedy } of findings) assert.notEqual(Remedy, '')
    assert.equal(code, report.Status === 'error' ? 8 : 0)
    reports.push(report)
  }
  await eventually(check, 90_000, 500)
  return reports[0] as DoctorReport
}

/** Saves a bundle, asserts its mode, and unpacks it with tar. The paths omit ids and the top folder. */
export async function saveBundle(daemon: Daemon) {
  const dir = mkdtempSync(join(daemon.options.dir, 'bundle-'))
  const archive = `${dir}.tar.gz`
  const { code, stdout, stderr } = await daemon.meshctl('doctor', '--bundle', archive)
  assert.equal(code, 0, stderr)
  assert.equal(statSync(archive).mode & 0o777, 0o600)
  const unpacked = await runProgram('tar', ['-xzf', archive, '-C', dir, '--strip-components=1'])
  assert.equal(unpacked.code, 0, unpacked.stderr)
  const entries = globSync('**/*.*', { cwd: dir }).map(
    (path) => [path.replace(/-\w{6}\//, '/'), readFileSync(join(dir, path), 'utf8')] as const,
  )
  return { files: new Map(entries), stdout, stderr }
}

/** Lists the lines of a bundle that contain one of the secrets, as it is or in Base64. */
export function findLeaks(
  files: ReadonlyMap<string, string>,
  secrets: readonly string[],
): string[] {
  const forms = secrets.flatMap((text) => [text, btoa(text).slice(0, 8)])
  return [...files].flatMap(([path, text]) =>
    text
      .split('\n')
      .filter((line) => forms.some((form) => line.includes(form)))
      .map((line) => `${path}: ${line.slice(0, 500)}`),
  )
}

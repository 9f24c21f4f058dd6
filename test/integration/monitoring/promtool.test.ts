import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { alertRulesPath, dashboardQueries } from '#test/support/monitoring-queries.ts'

const isMissing = spawnSync('promtool', ['--version']).error !== undefined

function promtool(...args: string[]): void {
  const { status, stdout, stderr } = spawnSync('promtool', args, { encoding: 'utf8' })
  assert.equal(status, 0, stdout + stderr)
}

describe('promtool', { skip: isMissing && 'promtool is not installed' }, () => {
  test('accepts the alert rules', () => promtool('check', 'rules', '--lint-fatal', alertRulesPath))

  test('the alerts fire when they should, and not otherwise', () => {
    promtool('test', 'rules', join(import.meta.dirname, 'alerts.test.yaml'))
  })

  test("accepts the queries of Grafana's dashboard", () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), 'mesh-rules-'))
    const rules = dashboardQueries().map(({ expr }, at) => ({ record: `query_${at}`, expr }))
    const path = join(directory.path, 'rules.yaml')
    writeFileSync(path, JSON.stringify({ groups: [{ name: 'dashboard', rules }] }))
    promtool('check', 'rules', path)
  })
})

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { silentLog } from '../../../mesh/base/log.ts'
import { CatalogView } from '../../../mesh/catalog/catalog-view.ts'
import { SecretsDir } from '../../../src/agent/secrets-dir.ts'
import type { ContainerRequest } from '../../../src/containers/container-engine.ts'
import type { TemplateContext } from '../../../src/model/container-template.ts'
import { FakeEngine } from '../../support/fakes/fake-engine.ts'

const skip = process.getuid?.() !== 0 && 'only root can mount a tmpfs'

test('only executable files avoid a tmpfs that is mounted with noexec', { skip }, async (t) => {
  const parents = ['noexec', 'exec'].map((option) => {
    const path = mkdtempSync(join(tmpdir(), `${option}-`))
    execFileSync('mount', ['-t', 'tmpfs', '-o', option, 'tmpfs', path])
    t.after(() => {
      execFileSync('umount', ['-l', path])
      rmdirSync(path)
    })
    return path
  })
  const catalog = new CatalogView()
  const body = { Spec: { Name: 'c', Data: btoa('#!/bin/sh\necho executed') } }
  const config = { kind: 'config', id: 'c', claims: [], body }
  const upserts = [{ ...config, version: 1, createdAtMs: 0, updatedAtMs: 0 }]
  catalog.apply({ index: 1, reset: true, upserts, removals: [] })
  const engine = Object.assign(new FakeEngine(), { canMount: async () => true })
  const dir = new SecretsDir({ parents, node: 'n', engine, catalog: () => catalog, log: silentLog })
  assert.equal(await dir.check(), '')
  const Configs = [0o444, 0o555].map((Mode) => {
    return { ConfigID: 'c', ConfigName: 'c', File: { Name: `f${Mode}`, UID: '0', GID: '0', Mode } }
  })
  const request = { taskId: 't', settings: { Configs } } as unknown as ContainerRequest
  const [plain, script] = (await dir.deliver(request, {} as TemplateContext)).settings.Mounts ?? []
  assert.equal(plain?.Source, `${parents[0]}/meshd-secrets-n/t/0`)
  assert.equal(execFileSync(script?.Source ?? '', { encoding: 'utf8' }), 'executed\n')
})

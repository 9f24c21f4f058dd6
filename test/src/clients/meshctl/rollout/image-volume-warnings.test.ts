import assert from 'node:assert/strict'
import { test } from 'node:test'
import { imageVolumeWarnings } from '#clients/meshctl/rollout/image-volume-warnings.ts'
import type { ApiService, ApiTask } from '#model/responses/objects.ts'
import { namespaceLabel } from '#model/docker.ts'

const taskOf = (Index: number, ImageVolumes: string[], hasRun = true): ApiTask =>
  ({
    SpecVersion: { Index },
    ImageVolumes,
    ...(hasRun && { RunningAt: 'then' }),
  }) as unknown as ApiTask

/** Returns the warnings for the service `db` of the stack `shop`, whose spec has the version 2. */
function warningsOf(tasks: ApiTask[], labels: Record<string, string> = {}): string[] {
  const Spec = { Name: 'shop_db', Labels: { [namespaceLabel]: 'shop', ...labels } }
  return imageVolumeWarnings({ Spec, SpecVersion: { Index: 2 } } as unknown as ApiService, tasks)
}

const pathsOf = (warnings: string[]) => warnings.map((it) => /VOLUME at "(.*?)"/.exec(it)?.[1])

test('the first deploy names each folder once, with the YAML that keeps it', () => {
  const warnings = warningsOf([taskOf(2, ['/var/db/new']), taskOf(2, ['/var/db/new'])])
  assert.deepEqual(pathsOf(warnings), ['/var/db/new'])
  assert.match(
    warnings.join(),
    /`- db-new:\/var\/db\/new` in the service's.*`db-new:` in the file's/,
  )
})

test('a later deploy names only a folder that no earlier version had when it ran', () => {
  assert.deepEqual(warningsOf([taskOf(1, ['/a'])]), [])
  assert.deepEqual(pathsOf(warningsOf([taskOf(1, ['/a']), taskOf(2, ['/a', '/b'])])), ['/b'])
  assert.deepEqual(pathsOf(warningsOf([taskOf(1, ['/a'], false), taskOf(2, ['/a'])])), ['/a'])
  assert.deepEqual(warningsOf([taskOf(2, ['/a'], false)]), [])
})

test('a path in mesh.volume.cache is not named', () => {
  const tasks = [taskOf(2, ['/a', '/b'])]
  assert.deepEqual(pathsOf(warningsOf(tasks, { 'mesh.volume.cache': '/a/' })), ['/b'])
  assert.deepEqual(warningsOf(tasks, { 'mesh.volume.cache': 'all' }), [])
})

test('a VOLUME in a folder for temporary files is not named', () => {
  assert.deepEqual(pathsOf(warningsOf([taskOf(2, ['/tmp', '/var/log/a', '/tmpl'])])), ['/tmpl'])
})

test('a path with a space stays out of the advice', () => {
  assert.match(warningsOf([taskOf(2, ['/my data'])]).join(), /"\/my data".*:PATH`/)
})

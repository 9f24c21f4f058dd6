import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findAmbiguousNames } from '#model/diagnosis/ambiguous-names.ts'
import { namespaceLabel } from '#model/docker.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

test('a short name is reported if a service uses it, and only other stacks have it', () => {
  const cluster = new FakeCluster()
  const Target = cluster.addNetwork('shared', '10.9.0.0/24')
  const add = (stack: string, name: string, ...Env: string[]) =>
    cluster.addService(`${stack}_${name}`, {
      Labels: { [namespaceLabel]: stack },
      TaskTemplate: {
        ContainerSpec: { Image: 'a', Env },
        Networks: [{ Target, Aliases: [name] }],
      },
    })
  add('shop', 'db')
  add('shop', 'app', 'DB_HOST=db')
  add('mon', 'exporter', 'URL=postgres://me:secret@db:5432/x')
  add('mon', 'other', 'USER=db', 'URL=http://db.example.com')
  assert.deepEqual(findAmbiguousNames(cluster.catalog), [])

  add('wiki', 'db')
  const findings = findAmbiguousNames(cluster.catalog)
  assert.equal(findings.length, 1)
  assert.match(findings[0]?.what ?? '', /mon_exporter, the name db stands for .*wiki_db/)
})

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findNamedLinks } from '#clients/meshctl/swarm-import/named-links.ts'
import type { ServiceSpec } from '#model/docker.ts'
import type { ApiData } from '#model/responses/objects.ts'
import { specOf } from './two-sides.ts'

const networks = new Map([
  ['p', 'proxy'],
  ['o', 'other'],
])
const on = (Target: string, ...Aliases: string[]) => ({ Networks: [{ Target, Aliases }] })
const database = specOf('data_db', {}, on('p', 'db'))
const configs = Object.entries({ used: 'upstream a { server db:80; }', comment: ' # see db' }).map(
  ([ID, text]) => ({ ID, Spec: { Name: ID, Data: btoa(text) } }) as ApiData,
)

const linksOf = (container: object, others: ServiceSpec[] = [database]): string[] =>
  findNamedLinks([specOf('app_web', container, on('p')), ...others], networks, configs).map(
    ({ target, where }) => `${target.Name} in ${where}`,
  )

test('a service is found by each of its names, in the usual forms of an address', () => {
  const values = [
    'db',
    'DB:5432',
    'pg://u:p@db/x',
    'a:1,data_db:2',
    'tasks.data_db',
    'http://db.proxy./',
    'host=db port=1',
    'u:p@tcp(db:3306)/x',
    'dns:///db:1',
    'tcp/db:1',
  ]
  for (const value of values) {
    assert.deepEqual(linksOf({ Env: [`URL=${value}`] }), ['data_db in variable URL'], value)
  }
  assert.deepEqual(linksOf({ Args: ['--store=db:1'] }), ['data_db in its arguments'])
  assert.deepEqual(linksOf({ Configs: [{ ConfigID: 'used' }] }), ['data_db in config used'])
})

test('an upstream is not taken for a password', () => {
  for (const entry of ['PROXY_PASS=http://db:80', 'FASTCGI_PASS=db', 'API_PASS=db:9000']) {
    assert.equal(linksOf({ Env: [entry] }).length, 1, entry)
  }
  assert.deepEqual(linksOf({ Env: ['DB_PASS=db'] }), [])
})

test('a word that is no host name links nothing', () => {
  const variables = [
    'db=1',
    'A=/var/db',
    'A=db.example.com',
    'A=my-db',
    'A=db://db:db@x/db?db=1',
    'A_PASSWORD=db',
  ]
  for (const entry of variables) assert.deepEqual(linksOf({ Env: [entry] }), [], entry)
  assert.deepEqual(linksOf({ Command: ['db'], Configs: [{ ConfigID: 'comment' }] }), [])
})

test("a name means the caller's own stack first, and needs a shared network", () => {
  const container = { Env: ['HOST=db'] }
  assert.deepEqual(linksOf(container, [database, specOf('app_db', {}, on('p', 'db'))]), [])
  assert.deepEqual(linksOf(container, [specOf('data_db', {}, on('o', 'db'))]), [])
})

// `meshctl access`, and what other commands say about access, against the API of a fake cluster.
import assert from 'node:assert/strict'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { accessCheck } from '#manager/health/access-rules.ts'
import type { Reachability } from '#manager/health/check.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import { startApi, type ApiServer } from '#test/support/api-server.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'

const users = 'ann:{SHA}GpHWL3ymc5liWkNopqtdSjuqYHM='
const login = {
  'traefik.enable': 'true',
  'traefik.http.routers.one.rule': 'Host(`one.test`)',
  'traefik.http.routers.one.tls': 'true',
  'traefik.http.routers.one.middlewares': 'one',
  'traefik.http.middlewares.one.basicauth.users': users,
  'traefik.http.services.one.loadbalancer.server.port': '80',
}

/** Runs a command in which FILE stands for a file with `content`. */
async function run(api: ApiServer, line: string, content: object = {}) {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'access-'))
  const path = join(folder.path, 'file.yaml')
  writeFileSync(path, JSON.stringify(content))
  return await succeeded(meshctl(api.socketPath, line.replace('FILE', path).split(' ')))
}

const deploy = 'stack deploy --detach --resolve-image never -c FILE site'
const stackWith = (labels: object, ports = ['8081:80', '90']) => ({
  services: { one: { image: 'x', ports, deploy: { labels } } },
})

test('a deploy says what opens and closes, and warns of a way past a login until it is declared', async () => {
  await using api = await startApi()
  await run(api, 'edge enable')
  const warning =
    /^warning: site_one: .*port 8081, without the password.*mesh.ignore-bypass=8081$/gm
  for (const line of [`${deploy} --dry-run`, deploy]) {
    const { out, err } = await run(api, line, stackWith(login))
    assert.match(
      out,
      /opens https:..one.test to site_one:80, guarded by password\n.*a free port.*\n {2}opens port 8081/,
    )
    assert.equal(err.match(warning)?.length, 1)
  }
  assert.match((await run(api, 'access site')).err, warning)

  const declared = await run(api, deploy, stackWith({ ...login, 'mesh.ignore-bypass': '8081' }))
  assert.doesNotMatch(declared.out + declared.err, /Access|anyone/)
  assert.match(
    (await run(api, 'access site_one')).out,
    /80.tcp +port 8081 +anyone +none, on purpose/,
  )
  assert.doesNotMatch((await run(api, 'access --format json')).out, /SHA|ann/)
  assert.equal((await meshctl(api.socketPath, ['access', 'other'])).code, 3)

  const pruned = await run(api, `${deploy} --prune --dry-run`, {
    services: { two: { image: 'x' } },
  })
  assert.match(pruned.out, /closes https:..one.test to site_one:80/)
})

test("Docker's clients get the warning with the service, and the doctor repeats it", async () => {
  await using api = await startApi()
  await run(api, 'edge enable')
  const response = await api.call('POST', '/services/create', {
    Name: 'one',
    Labels: login,
    TaskTemplate: { ContainerSpec: { Image: 'x' } },
    EndpointSpec: { Ports: [{ PublishedPort: 8081, TargetPort: 80 }] },
  })
  assert.match(JSON.stringify(response), /one: anyone can reach it through port 8081/)
  const findings = accessCheck.findings(
    { view: api.mesh.view() } as Examination,
    {} as Reachability,
  )
  assert.match(findings[0]?.what ?? '', /^service one: anyone can reach it through port 8081/)
})

test('edge apply says that a file removes a guard, and nothing if it changes nothing', async () => {
  await using api = await startApi()
  await run(api, 'edge enable')
  const apply = (middlewares: string[]) =>
    run(api, 'edge apply --accept guard:nas.test:@file FILE', {
      http: {
        routers: { nas: { rule: 'Host(`nas.test`)', service: 'nas', middlewares } },
        services: { nas: { loadBalancer: { servers: [{ url: 'http://192.0.2.7' }] } } },
        middlewares: { login: { basicAuth: { users: [users] } } },
      },
    })
  assert.match(
    (await apply(['login'])).out,
    /opens http:..nas.test to 192.0.2.7:80, guarded by password/,
  )
  assert.match((await apply(['login'])).out, /^Applied/)
  assert.match((await apply([])).out, /opens http:..nas.test .* for anyone, without the password/)
})

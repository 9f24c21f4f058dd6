// How `meshctl import` hands over ports 80 and 443 and the hosts, in both directions.
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { PortConfig, ServiceSpec } from '#model/docker.ts'
import { specOf, TwoSides } from './two-sides.ts'

const attached = { Networks: [{ Target: 'net' }] }
const Args = ['--entrypoints.web.address=:80', '--entrypoints.websecure.address=:443']

const portOf = (port: number, PublishMode: 'host' | 'ingress' = 'host'): PortConfig => ({
  Protocol: 'tcp',
  TargetPort: port,
  PublishedPort: port,
  PublishMode,
})

const traefikOf = (
  container: object = { Args },
  Ports = [portOf(80), portOf(443)],
): ServiceSpec => ({
  ...specOf('proxy_traefik', { Image: 'traefik:v3', ...container }, attached),
  EndpointSpec: { Ports },
})

/** Builds the service `STACK_web`, which has the host `STACK.test`. */
const siteOf = (stack: string, container = {}, labels = {}): ServiceSpec =>
  specOf(`${stack}_web`, container, attached, {
    'traefik.enable': 'true',
    [`traefik.http.routers.${stack}.rule`]: `Host(\`${stack}.test\`)`,
    [`traefik.http.services.${stack}.loadbalancer.server.port`]: '80',
    ...labels,
  })

/** `shop` and `blog` have a site behind a Traefik, whose settings the edge has. */
function withTraefik(t: TestContext, ...more: readonly ServiceSpec[]): TwoSides {
  const sides = new TwoSides(t, traefikOf(), siteOf('shop'), siteOf('blog'), ...more)
  sides.edge = { ...sides.edge, RuleSyntax: 'v3' }
  return sides
}

/** Says which proxies have ports 80 and 443, and which side serves each site. */
const stateOf = (sides: TwoSides): string =>
  [
    ...[80, 443].map((port) => sides.holdersOf(port).join('+')),
    ...['shop_web', 'blog_web'].map((name) => sides.serverOf(name) ?? 'down'),
    ...sides.violations,
  ].join(' ')

const stateAfter = {
  shop: 'edge edge meshd swarm',
  'shop blog proxy': 'edge edge meshd meshd',
  '--back': 'traefik traefik swarm swarm',
}

for (const [first, next] of [
  ['shop', 'shop'],
  ['shop blog proxy', 'shop blog proxy'],
  ['shop blog proxy', '--back'],
  ['--back', '--back'],
  ['--back', 'shop blog proxy'],
] as const) {
  test(`one proxy has the ports if \`import ${next}\` follows \`import ${first}\` that was killed after any write`, async (t) => {
    let writes = 0
    for (let code = 1; code !== 0;) {
      assert.ok(++writes < 60)
      const sides = withTraefik(t)
      if (first === '--back') await sides.run('')
      ;({ code } = await sides.run(first, writes))
      const { err } = await sides.run(next)
      assert.deepEqual([writes, err, stateOf(sides)], [writes, '', stateAfter[next]])
    }
    assert.ok(writes > 15)
  })
}

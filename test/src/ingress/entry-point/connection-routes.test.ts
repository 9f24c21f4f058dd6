import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { HttpRoute, Matcher, TcpRoute } from '#model/edge/route-model.ts'
import { ConnectionRoutes } from '#ingress/entry-point/connection-routes.ts'
import { hostRoute, tcpRoute } from './entry-table.ts'

/** Returns the upstream of the TCP route that takes each name, or `https`. */
function targetsOf(tcp: TcpRoute[], http: HttpRoute[], ...names: string[]): string[] {
  const routes = new ConnectionRoutes({ entryPoints: [], tcp, http, udp: [] }, 'main')
  const facts = { clientHost: '10.0.0.1', protocols: ['mqtt'] }
  return names.map(
    (serverName) => routes.matchTls({ ...facts, serverName })?.route.upstream ?? 'https',
  )
}

const all = tcpRoute('*', 'passthrough', 'all')

test('an HTTPS route wins its name, and HostSNI(*) gets other names and no name', () => {
  const tcp = [tcpRoute('a.test', 'passthrough', 'a'), all]
  const targets = targetsOf(tcp, [hostRoute('a.test', 'web')], 'a.test', 'b.test', '')
  assert.deepEqual(targets, ['https', 'all', 'all'])
})

test('a TCP route for a name wins over HostSNI(*) and over HTTPS routes for many names', () => {
  const tcp = [all, tcpRoute('db.w.test', 'terminate', 'db')]
  const targets = targetsOf(tcp, [hostRoute('*.w.test', 'web')], 'db.w.test', 'x.w.test', 'w.test')
  assert.deepEqual(targets, ['db', 'https', 'all'])
  const anyHost: HttpRoute = { ...hostRoute('', 'web'), matcher: { kind: 'path', path: '/' } }
  assert.deepEqual(targetsOf(tcp, [anyHost], 'db.w.test', 'w.test'), ['db', 'https'])
})

test('ignores cleartext routes, and those of other entry points', () => {
  const http = [
    hostRoute('a.test', 'web', false),
    { ...hostRoute('a.test', 'web'), entryPoints: [] },
  ]
  const tcp = [{ ...tcpRoute('a.test', 'passthrough', 'a'), entryPoints: ['other'] }, all]
  assert.deepEqual(targetsOf(tcp, http, 'a.test'), ['all'])
})

test('matches HostSNIRegexp, ClientIP and ALPN, and their combinations', () => {
  const yes: Matcher = { kind: 'alpn', protocol: 'mqtt' }
  const no: Matcher = { kind: 'client-ip', range: '10.1.0.0/16' }
  const cases: [Matcher, boolean][] = [
    [yes, true],
    [no, false],
    [{ kind: 'alpn', protocol: 'h2' }, false],
    [{ kind: 'client-ip', range: '10.0.0.0/8' }, true],
    [{ kind: 'host-regexp', pattern: '^[a-c]\\.' }, true],
    [{ kind: 'host-regexp', pattern: '^test' }, false],
    [{ kind: 'and', operands: [yes, no] }, false],
    [{ kind: 'or', operands: [no, yes] }, true],
    [{ kind: 'not', operand: no }, true],
  ]
  for (const [matcher, matches] of cases) {
    const targets = targetsOf([{ ...all, matcher }], [], 'a.test')
    assert.deepEqual(targets, [matches ? 'all' : 'https'], JSON.stringify(matcher))
  }
})

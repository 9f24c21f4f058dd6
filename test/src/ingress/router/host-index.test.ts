import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Matcher } from '#model/edge/route-model.ts'
import { EdgeRequest } from '#ingress/http/message/edge-request.ts'
import { HostIndex, type IndexedRoute } from '#ingress/router/host-index.ts'
import { compileMatcher } from '#ingress/router/matcher.ts'

test('tests one rule for a request among 5,000 host routes, and none for an unknown host', () => {
  const index = new HostIndex<IndexedRoute>()
  let tests = 0
  for (let rank = 0; rank < 5000; rank++) {
    const host: Matcher = {
      kind: 'host',
      name: `${rank % 2 === 0 ? 'www' : '*'}.site-${rank}.test`,
    }
    const matcher: Matcher = { kind: 'and', operands: [{ kind: 'path-prefix', path: '/' }, host] }
    const matches = (request: EdgeRequest): boolean => {
      tests += 1
      return compileMatcher(matcher)(request)
    }
    index.add({ rank, matches }, matcher)
  }
  const request = new EdgeRequest()
  const rankOf = (host: string): number | undefined => {
    request.loadGet(new URL(`http://${host}/`))
    return index.find(request)?.rank
  }
  assert.deepEqual(['www.site-4998.test', 'x.site-4999.test', 'a.test'].map(rankOf), [
    4998,
    4999,
    undefined,
  ])
  assert.equal(tests, 2)
})

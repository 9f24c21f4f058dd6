import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Catalog } from '#mesh/catalog/catalog.ts'
import { TrafficCluster } from './traffic-cluster.ts'

test('a round looks up nothing for the services without a traffic label', (t) => {
  const cluster = new TrafficCluster({}, 1)
  const get = t.mock.method(Catalog.prototype, 'get')
  const countLookups = (): number => {
    const { view, nowMs, controller } = cluster
    get.mock.resetCalls()
    assert.equal(controller.figuresNeeded(view.catalog), 'none')
    controller.decide({ view, reports: null, isFresh: false, nowMs, monotonicMs: nowMs })
    return get.mock.callCount()
  }

  const withOneService = countLookups()
  for (let index = 0; index < 20; index++) cluster.addService(`site${index}x`)
  assert.equal(countLookups(), withOneService)
})

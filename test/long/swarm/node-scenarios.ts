import type { Precision } from '#test/support/docker/swarm-snapshot.ts'
import type { NodeScenario } from '#test/support/docker/node-scenario.ts'

const onThird = ['node.hostname==n3']
const onFast = ['node.labels.disk==fast']
const notOnFast = ['node.labels.disk!=fast']
/** For services in which each task has only one possible node. */
const exact: Precision = { placed: 'by name' }
/** For services whose task count per node is fixed, but whose slot numbers are random. */
const byNode: Precision = { placed: 'by name', slots: false }

/** Scenarios that change nodes. They run one at a time, while no other scenario runs. */
export const nodeScenarios: readonly NodeScenario[] = [
  {
    name: 'a node is drained and reactivated',
    services: {
      'six replicas': { options: { replicas: 6 }, precision: byNode },
      'pinned to it': { options: { constraints: onThird }, precision: exact },
      global: { options: { isGlobal: true }, precision: exact },
      'start-first': { options: { replicas: 3, update: { order: 'start-first' } } },
      'never restarted': { options: { replicas: 3, restart: { on: 'none' } } },
      'one per node': { options: { replicas: 3, maxPerNode: 1 }, precision: byNode },
    },
    steps: [
      { name: 'drained', run: (nodes) => nodes.update('n3', { availability: 'drain' }) },
      { name: 'active', run: (nodes) => nodes.update('n3', { availability: 'active' }) },
    ],
  },
  {
    name: 'a node is paused',
    services: {
      'scaled up meanwhile': { options: { replicas: 3 }, precision: byNode },
      'updated meanwhile': { options: { replicas: 3 } },
      'global and updated meanwhile': { options: { isGlobal: true }, precision: exact },
      'pinned to it': {
        options: { replicas: 0, constraints: onThird },
        precision: exact,
      },
    },
    steps: [
      { name: 'paused', run: (nodes) => nodes.update('n3', { availability: 'pause' }) },
      {
        name: 'changed meanwhile',
        changes: {
          'scaled up meanwhile': { replicas: 7 },
          'updated meanwhile': { version: 2 },
          'global and updated meanwhile': { version: 2 },
          'pinned to it': { replicas: 1 },
        },
        orAfterMs: 15_000,
      },
      {
        name: 'active',
        run: (nodes) => nodes.update('n3', { availability: 'active' }),
        orAfterMs: 15_000,
      },
    ],
  },
  {
    name: 'a node label changes',
    services: {
      'with the label': { options: { replicas: 2, constraints: onFast }, precision: byNode },
      'without the label': {
        options: { replicas: 2, constraints: [...notOnFast, 'node.hostname!=n1'] },
        precision: byNode,
      },
      'global with the label': {
        options: { isGlobal: true, constraints: onFast },
        precision: exact,
      },
      'global without the label': {
        options: { isGlobal: true, constraints: notOnFast },
        precision: exact,
      },
      'never restarted': {
        options: { restart: { on: 'none' }, constraints: onFast },
        precision: exact,
      },
    },
    steps: [
      { name: 'on n2', run: (nodes) => nodes.update('n2', { labels: { disk: 'fast' } }) },
      { name: 'on n3 too', run: (nodes) => nodes.update('n3', { labels: { disk: 'fast' } }) },
      { name: 'on n3 only', run: (nodes) => nodes.update('n2', { labels: {} }) },
      { name: 'on none', run: (nodes) => nodes.update('n3', { labels: {} }) },
    ],
  },
  {
    name: 'a node is lost and comes back',
    services: {
      'six replicas': { options: { replicas: 6 }, precision: byNode },
      'pinned to it': { options: { constraints: onThird }, precision: exact },
      global: { options: { isGlobal: true }, precision: exact },
      'never restarted': { options: { replicas: 3, restart: { on: 'none' } } },
      'one per node': { options: { replicas: 3, maxPerNode: 1 }, precision: byNode },
    },
    steps: [
      { name: 'lost', run: (nodes) => nodes.kill('n3') },
      { name: 'back', run: (nodes) => nodes.restart('n3') },
    ],
  },
]

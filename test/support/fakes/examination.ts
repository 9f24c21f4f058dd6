import type { Examination } from '#model/diagnosis/observations.ts'
import { FakeCluster } from './fake-cluster.ts'

/** Returns what the manager n1 of an empty cluster with a quorum examines, with some fields replaced. */
export const examinationOf = (fields: Partial<Examination> = {}): Examination => ({
  nowMs: 0,
  self: 'n1',
  clusterId: 'cluster',
  view: new FakeCluster().view,
  nodes: [],
  hasQuorum: true,
  appliedIndex: 10,
  activeServices: [],
  caNotAfterMs: Infinity,
  edgeCertificates: [],
  networks: [],
  ...fields,
})

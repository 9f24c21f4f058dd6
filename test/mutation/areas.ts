/** A group of rules to mutate, and the tests that should notice. */
export interface MutationArea {
  /** Glob patterns of the files to mutate. */
  readonly sources: readonly string[]
  /** Glob patterns of the tests, the fastest first. The files of a pattern share a process. */
  readonly tests: readonly string[]
  /** The share of the mutants that a run tries, from 0 to 1. */
  readonly share: number
}

/** The rules that protect data and access. */
export const areas: Readonly<Record<string, MutationArea>> = {
  retention: {
    sources: ['src/model/backup/retention.ts'],
    tests: [
      'test/src/model/backup/{retention,size-check}.test.ts',
      'test/src/manager/backup/gaps.test.ts',
    ],
    share: 0.3,
  },
  catalog: {
    sources: ['mesh/catalog/apply-transaction.ts'],
    tests: ['test/mesh/catalog/apply-transaction.test.ts'],
    share: 0.4,
  },
  raft: {
    sources: [
      'mesh/raft/{candidate,election,follower,leader,raft,raft-log,read-index,read-only,step}.ts',
      'mesh/raft/tracker/{quorum,tracker}.ts',
    ],
    tests: ['test/mesh/raft/**/!(safety).test.ts'],
    share: 0.16,
  },
  'volume-evidence': {
    sources: ['src/model/volumes/evidence.ts'],
    tests: ['test/src/{manager/homes,model/volumes}/*.test.ts'],
    share: 0.35,
  },
  homes: {
    sources: ['src/manager/homes/*.ts'],
    tests: ['test/src/{manager/homes,model/volumes}/*.test.ts'],
    share: 0.08,
  },
  callers: {
    sources: ['src/model/calls/{call-grant,call-policy}.ts', 'src/model/labels/callers-label.ts'],
    tests: ['test/src/model/calls/*.test.ts', 'test/src/api/networks/calls.test.ts'],
    share: 0.25,
  },
  routes: {
    sources: ['src/model/edge/{order,link,resolve}/*.ts', 'src/model/edge/ownership.ts'],
    tests: [
      'test/src/model/edge/**/!(label-cases|reuse).test.ts',
      'test/src/model/{access/check/change-check,edge/reuse}.test.ts',
    ],
    share: 0.04,
  },
  access: {
    sources: ['src/model/access/**/*.ts'],
    tests: [
      'test/src/model/access/**/!(scope).test.ts',
      'test/src/{api/access/access,clients/meshctl/change-check,model/access/scope}.test.ts',
    ],
    share: 0.035,
  },
  proxy: {
    sources: ['src/model/backup/proxy-rules.ts', 'src/node/backup/proxy.ts'],
    tests: ['test/src/model/backup/proxy-rules.test.ts', 'test/src/node/backup/proxy.test.ts'],
    share: 0.18,
  },
  roles: {
    sources: ['src/api/auth/{authorize,permissions}.ts'],
    tests: ['test/src/api/auth/{authorize,permissions}.test.ts'],
    share: 0.3,
  },
  releaser: {
    sources: [
      'src/api/server/releaser-scope.ts',
      'src/api/services/releaser-update.ts',
      'src/model/cluster/free-fields.ts',
    ],
    tests: ['test/src/model/cluster/free-fields.test.ts', 'test/src/api/auth/releaser.test.ts'],
    share: 0.15,
  },
  rollback: {
    sources: ['src/api/services/{rollback-target,continue-update}.ts', 'src/model/rollback.ts'],
    tests: [
      'test/src/api/services/{rollback-target,update-status}.test.ts',
      'test/src/manager/{orchestrator/update,traffic/{canary,sleep,stable-version}}.test.ts',
      'test/src/{api/services/{registry-auth,services},clients/meshctl/stack-rollback}.test.ts',
    ],
    share: 0.15,
  },
}

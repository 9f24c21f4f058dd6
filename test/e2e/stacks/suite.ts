import type { ScenarioSuite } from '../engines/run-scenarios.ts'

/** The scenarios for stacks, secrets and jobs. */
export const stackSuite: ScenarioSuite = {
  concurrent: [],
  exclusive: [],
}

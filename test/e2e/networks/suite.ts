import type { ScenarioSuite } from '../engines/run-scenarios.ts'

/** The scenarios for overlay networks. */
export const networkSuite: ScenarioSuite = {
  concurrent: [],
  exclusive: [],
}

import type { ScenarioSuite } from '../engines/run-scenarios.ts'
import { socketFailureScenarios, socketScenarios } from './socket-scenarios.ts'

/** The scenarios for stacks, secrets and jobs. */
export const stackSuite: ScenarioSuite = {
  concurrent: [...socketScenarios],
  exclusive: [...socketFailureScenarios],
}

/** The parent's interface to the GPU process. Importing this module loads neither Dawn nor a driver. */

export { GpuHost, type GpuHostOptions } from './gpu-host.ts';

export { checkGpu, type GpuSurvey, surveyGpus } from './survey.ts';

# As in the official image, the container's log omits the controller's decisions and the changes of partitions.
Configuration:
  Appenders:
    Console: {name: STDOUT, PatternLayout: {pattern: "[%d] %p %m (%c)%n"}}
    File:
    - {name: controller, fileName: "${sys:kafka.logs.dir}/controller.log", PatternLayout: {pattern: "[%d] %p %m%n"}}
    - {name: changes, fileName: "${sys:kafka.logs.dir}/state-change.log", PatternLayout: {pattern: "[%d] %p %m%n"}}
  Loggers:
    Root: {level: INFO, AppenderRef: [{ref: STDOUT}]}
    Logger:
    - {name: org.apache.kafka.controller, level: INFO, additivity: false, AppenderRef: {ref: controller}}
    - {name: state.change.logger, level: INFO, additivity: false, AppenderRef: {ref: changes}}

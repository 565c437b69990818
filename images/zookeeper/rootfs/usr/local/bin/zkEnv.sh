# List only the required JARs, because scanning all of Debian's takes a second.
CLASSPATH=$ZOO_CONF_DIR
for jar in zookeeper zookeeper-jute commons-cli commons-io metrics-core netty-all slf4j-api slf4j-simple snappy-java; do
    CLASSPATH=$CLASSPATH:/usr/share/java/$jar.jar
done
export CLASSPATH

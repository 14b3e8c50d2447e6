# shellcheck shell=bash disable=SC2154,SC2034
# What the examples in languages without a package need from Debian, and how to build on them.

java_packages="javac=default-jdk-headless libpostgresql-jdbc-java librabbitmq-client-java libslf4j-java
    libspring-jdbc-java libspring-transaction-java libspring-aop-java libspring-context-java
    libspring-expression-java libhikaricp-java"
go_packages="go=golang-go golang-github-jackc-pgx-v4-dev golang-github-lib-pq-dev
    golang-github-rabbitmq-amqp091-go-dev"
ruby_packages="ruby=ruby ruby-pg ruby-bunny"
php_packages="php=php-cli php-pgsql php-amqplib"
java_libraries=$(printf '/usr/share/java/%s.jar:' postgresql amqp-client slf4j-{api,nop} \
    spring3-{core,beans,aop,context,expression,jdbc,transaction} aopalliance commons-logging HikariCP)

# compile_java [FILE...]: these and the examples.  Sets CLASSPATH.
compile_java()
{
    export CLASSPATH=$java_libraries$sandbox/classes
    javac -J-XX:TieredStopAtLevel=1 -Xlint:all,-path -Werror -d "$sandbox/classes" \
        "$top"/examples/{java,spring}/*.java "$@"
}

# compile_go NAME FILE: builds $sandbox/NAME from the example, with FILE as its main.go.
compile_go()
(
    cd "$(mktemp -d)" || exit
    cp "$top"/examples/go/*.go .
    cp "$2" main.go
    [ -z "${IDEM_CCACHE:-}" ] || export GOCACHE=$IDEM_CCACHE/go
    GO111MODULE=off GOPATH=/usr/share/gocode go build -o "$sandbox/$1"
)
